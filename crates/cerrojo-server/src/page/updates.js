// Keeps the table current.

/** Starts anew, for the current bearer token, search and page. */
function watch() {
  state.watch.abort();
  state.watch = new AbortController();
  // A hidden tab gives its connection back, and lets the server stop listing the store for it.
  if (!document.hidden && byId("login").hidden) keepListing(state.watch.signal);
}

/** Starts anew, and forgets the locks of an earlier scan. */
function refresh() {
  state.scan?.stop();
  watch();
}

/** Events only say when to list. So a burst costs no more than one event, and a missed one does no harm. @param {AbortSignal} signal */
async function keepListing(signal) {
  let change = new AbortController(), isFollowing = false;
  signal.addEventListener("abort", () => change.abort());
  while (!signal.aborted) {
    change = new AbortController();
    const start = performance.now(), isListed = await list(signal);
    if (isListed && !isFollowing) {
      isFollowing = true;
      keepListingWaiters(signal);
      keepListingJobs(signal);
      if (!state.isPaused) keepFollowing(() => change.abort(), signal);
    }
    if (isListed && state.isPaused) return;
    // A slow store gets as much rest as it took.
    await sleep(Math.max(LISTING_GAP_MS, Math.min(performance.now() - start, POLL_MS)), signal);
    await sleep(POLL_MS - LISTING_GAP_MS, change.signal);
    await state.scan?.rested;
  }
}

/** Returns whether it worked. @type {(signal: AbortSignal) => Promise<boolean>} */
async function list(signal) {
  try {
    // Rights change while the server runs.
    const info = await get("v1/info", {}, signal);
    keepingFocus(() => showInfo(info));
    if (!info.rights.includes("look")) throw new Problem("forbidden", "this client lacks the right “look”, which the list needs");
    const listing = await (needsScan() ? pageOfScan : pageOfServer)(signal);
    keepingFocus(() => showListing(listing));
  } catch (error) {
    if (signal.aborted) return false;
    const problem = asProblem(error);
    if (problem.kind === "unauthenticated") askForBearer(state.bearer ? "The server does not accept this bearer token." : "");
    else keepingFocus(() => showProblem(problem));
  }
  showLiveness();
  return !state.isStale && !signal.aborted;
}

/** @param {AbortSignal} signal */
async function keepListingWaiters(signal) {
  while (state.hasQueue && !signal.aborted) {
    const due = state.isStale ? [] : [...rows.values()].filter((row) => row.kind !== "member");
    const work = async () => {
      for (let row; state.hasQueue && !signal.aborted && (row = due.shift());) await listWaiters(row, signal);
    };
    await Promise.all(Array.from({length: WAITER_REQUESTS_MAX}, work));
    if (state.isPaused) return;
    await sleep(POLL_MS, signal);
  }
}

/** @type {(row: Row, signal: AbortSignal) => Promise<void>} */
async function listWaiters(row, signal) {
  try {
    row.showWaiters((await get("v1/waiters", {name: row.name}, signal)).waiters);
  } catch (error) {
    if (signal.aborted) return;
    row.showWaiters(null);
    if (asProblem(error).kind !== "invalid") return;
    state.hasQueue = false;
    showInfo(state.info);
  }
}

/** @type {(onChange: () => void, signal: AbortSignal) => Promise<void>} */
async function keepFollowing(onChange, signal) {
  for (let pauseMs = RECONNECT_MS.least; ; pauseMs = Math.min(2 * pauseMs, RECONNECT_MS.most)) {
    const start = performance.now();
    // The listing finds the cause of a failure, and shows it.
    await follow(onChange, signal).catch(() => {});
    if (signal.aborted) return;
    state.stream = "closed";
    showLiveness();
    onChange();
    if (performance.now() - start > RECONNECT_MS.most) pauseMs = RECONNECT_MS.least;
    await sleep(pauseMs, signal);
  }
}

/** Reads one event stream to its end. `EventSource` cannot send a bearer token. @type {typeof keepFollowing} */
async function follow(onChange, signal) {
  const silence = new AbortController();
  let timer = setTimeout(() => silence.abort(), ANSWER_MS_MAX);
  try {
    const answer = await send("v1/events", {prefix: state.prefix}, {signal: AbortSignal.any([signal, silence.signal])});
    const reader = /** @type {ReadableStream} */ (answer.body).pipeThrough(new TextDecoderStream()).getReader();
    for (let text; (text = (await reader.read()).value) != null;) {
      clearTimeout(timer);
      timer = setTimeout(() => silence.abort(), SILENCE_MS_MAX);
      // An empty comment line only keeps the stream open.
      if (/[^:\n]/.test(text)) onChange();
      if (state.stream === "open") continue;
      state.stream = "open";
      showLiveness();
    }
  } finally {
    clearTimeout(timer);
  }
}

function tick() {
  // A holder may have renewed since an old listing, so its time stands still.
  if (document.hidden || state.isPaused || state.isStale || state.isDelayed) return;
  for (const row of rows.values()) for (const moment of [row.since, row.until]) moment.tick();
}

function togglePause() {
  state.isPaused = !state.isPaused;
  fill(byId("pause"), state.isPaused ? "Resume" : "Pause");
  if (!state.isPaused) return refresh();
  state.watch.abort();
  state.scan?.stop();
  state.stream = "connecting";
  showLiveness();
}
