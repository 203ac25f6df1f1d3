// The table of jobs. It is hidden while the search finds none.

/**
 * @typedef {Identity & {period: ?string, next_period: ?string, key: ?string, attempt: number, owner: string,
 *   state: "running" | "succeeded" | "failed" | "died", exit_code: ?number, started_at: string, ended_at: ?string}} Run
 * @typedef {{name: string, schedule: ?string, store_time: ?string, last_run: Run, last_success: ?Run}} Job
 */

/** The server reads one record for each job, so the page asks for few, and not often. */
const JOBS = {limit: 200, pollMs: 5000};
/** A period that has no run after this time counts as missed, as in the alert. */
const MISSED_MS = 600000;

/** @param {AbortSignal} signal */
async function keepListingJobs(signal) {
  while (!signal.aborted) {
    const start = performance.now();
    try {
      const {jobs, next} = await get("v1/jobs", {prefix: state.prefix, limit: `${JOBS.limit}`}, signal);
      showJobs(jobs, next != null);
    } catch (error) {
      if (!signal.aborted) showJobsProblem(asProblem(error));
    }
    if (state.isPaused) return;
    await sleep(Math.max(JOBS.pollMs, performance.now() - start), signal);
  }
}

/** @type {(jobs: Job[], hasMore?: boolean) => void} */
function showJobs(jobs, hasMore = false) {
  const words = searchWords(), found = jobs.filter(({name, last_run}) => isFound({...last_run, name}, words));
  fill(byId("job-rows"), ...found.map(jobRow));
  fill(byId("jobs-problem"));
  fill(byId("jobs-bound"), hasMore ? `Only the first ${JOBS.limit} jobs were read. Use “Name starts with” to see others.` : "");
  byId("job-table").hidden = !found.length;
  byId("jobs").hidden = !found.length && !hasMore;
}

/** `invalid`: the store or the server keeps no runs. @type {(problem: Problem) => void} */
function showJobsProblem(problem) {
  if (["invalid", "forbidden", "unauthenticated"].includes(problem.kind)) showJobs([]);
  else fill(byId("jobs-problem"), `These rows may be out of date. ${problem.message}`);
}

/** @type {(job: Job) => HTMLElement} */
function jobRow({name, schedule, store_time, last_run: run, last_success: success}) {
  const now = store_time ? Date.parse(store_time) : Date.now();
  const occasion = run.period ? jobTime(run.period) : verbatim(run.key ?? "");
  const took = run.ended_at ? `took ${duration(Date.parse(run.ended_at) - Date.parse(run.started_at))}` : "";
  const isMissed = run.next_period != null && now - Date.parse(run.next_period) > MISSED_MS;
  const fault = isMissed ? "missed" : run.period != null && Date.parse(run.period) - now > MISSED_MS ? "wrong clock" : "";
  const head = element("th", "name", element("div", "mono", verbatim(name)), element("div", "soft", verbatim(schedule ?? (run.key == null ? "" : "once for each key"))));
  const row = element(
    "tr", "",
    Object.assign(head, {role: "rowheader", scope: "row"}),
    jobCell("Last run", runState(run), element("div", "soft", "for ", occasion, run.attempt > 1 ? `, attempt ${run.attempt}` : "")),
    jobCell("Started", jobTime(run.started_at), element("div", "soft", took)),
    jobCell("Run by", ...identity(run)),
    jobCell("Last success", success?.ended_at ? jobTime(success.ended_at) : "none"),
    jobCell("Next period", run.next_period ? jobTime(run.next_period) : "none", " ", fault && element("span", "tag bad", fault)),
  );
  return Object.assign(row, {role: "row"});
}

/** @type {(title: string, ...children: (Node | string)[]) => HTMLElement} */
function jobCell(title, ...children) {
  const cell = Object.assign(element("td", "", ...children), {role: "cell"});
  cell.dataset.title = title;
  return cell;
}

/** @type {(run: Run) => HTMLElement} */
function runState(run) {
  const [tone, detail] = {
    running: ["", ""],
    succeeded: ["good", ""],
    failed: ["bad", ` exit code ${run.exit_code}`],
    died: ["bad", " perhaps before it started"],
  }[run.state];
  return element("div", "", element("span", `tag ${tone}`, run.state), detail);
}

const WITH_YEAR = new Intl.DateTimeFormat(undefined, {dateStyle: "medium", timeStyle: "short"});

/** @type {(utc: string) => HTMLElement} */
function jobTime(utc) {
  const date = new Date(utc), text = date.getFullYear() === new Date().getFullYear() ? clockTime(date) : WITH_YEAR.format(date);
  return Object.assign(element("time", "", text), {dateTime: utc, title: utc});
}
