// Requests to the server.

/** A request that failed. `kind` is the server's, or `unanswered`. */
class Problem extends Error {
  /** @param {string} kind @param {string} detail */
  constructor(kind, detail) {
    super(detail.charAt(0).toUpperCase() + detail.slice(1).replace(/\.?$/, "."));
    this.kind = kind;
  }
}

/** @type {(error: unknown) => Problem} */
const asProblem = (error) => (error instanceof Problem ? error : new Problem("unanswered", "the server does not answer"));

/** @type {(path: string, query: Record<string, string | undefined>, options: RequestInit) => Promise<Response>} */
async function send(path, query, options) {
  const url = new URL(path, location.href);
  for (const [key, value] of Object.entries(query)) if (value) url.searchParams.set(key, value);
  const headers = new Headers(options.headers);
  if (state.bearer) headers.set("Authorization", `Bearer ${state.bearer}`);
  const answer = await fetch(url, {...options, headers, cache: "no-store"});
  if (answer.ok) return answer;
  // A proxy's error is no JSON.
  const {kind, detail} = await answer.json().catch(() => ({}));
  const otherwise = answer.status === 401 ? "unauthenticated" : "unanswered";
  throw new Problem(kind ?? otherwise, detail ?? `the answer has the status ${answer.status}`);
}

/** @type {(path: string, query: Record<string, string | undefined>, signal: AbortSignal) => Promise<any>} */
async function get(path, query, signal) {
  const answer = await send(path, query, {signal: AbortSignal.any([signal, AbortSignal.timeout(ANSWER_MS_MAX)])});
  const body = await answer.json();
  signal.throwIfAborted();
  return body;
}

/** Ends early with `signal`. @type {(ms: number, signal: AbortSignal) => Promise<void>} */
function sleep(ms, signal) {
  return new Promise((resolve) => {
    const end = () => { clearTimeout(timer); signal.removeEventListener("abort", end); resolve(); };
    const timer = setTimeout(end, signal.aborted ? 0 : ms);
    signal.addEventListener("abort", end);
  });
}
