// Reads the locks: one page of the server's, or all pages for a search or an order by age.

/** @type {(prefix: string, after: string | undefined, limit: number, signal: AbortSignal) => Promise<Listing>} */
async function getLocks(prefix, after, limit, signal) {
  const {locks, next} = await get("v1/locks", {prefix, after, limit: `${limit}`}, signal);
  // The store tells durations, so the browser's clock need not agree with it.
  const now = performance.now();
  const timed = (/** @type {ListedHolder} */ holder) => ({
    ...holder,
    since: holder.held_for_ms == null ? null : now - holder.held_for_ms,
    until: holder.ends_in_ms == null ? null : now + holder.ends_in_ms,
  });
  const asLock = (/** @type {ListedHolder & {holders?: ListedHolder[]}} */ listed) => {
    const holders = (listed.holders ?? [listed]).map(timed);
    return {name: listed.name, since: holders[0].since, holders, found: holders};
  };
  return {locks: locks.map(asLock), next, listedAt: Date.now()};
}

/** The current page, or an earlier one if all its locks are gone. @type {(signal: AbortSignal) => Promise<Listing>} */
async function pageOfServer(signal) {
  state.scan?.stop();
  state.scan = null;
  for (;; state.afters.pop()) {
    const page = await getLocks(state.prefix, state.afters.at(-1), PAGE_ROWS, signal);
    if (page.locks.length || page.next != null || !state.afters.length) return page;
  }
}

/** The current page of the locks that the search finds. @type {typeof pageOfServer} */
async function pageOfScan(signal) {
  if (!state.scan?.isFresh || state.scan.prefix !== state.prefix) {
    if (state.isAsked) fill(byId("count"), "Reading the locks…");
    state.scan?.stop();
    state.scan = new Scan(state.prefix, state.scan?.locks ?? []);
  }
  const {scan} = state, all = await scan.listing;
  signal.throwIfAborted();
  const found = select(all.locks);
  while (state.afters.length && state.afters.length * PAGE_ROWS >= found.length) state.afters.pop();
  const start = state.afters.length * PAGE_ROWS, end = start + PAGE_ROWS;
  return {
    locks: found.slice(start, end),
    next: end < found.length ? found[end - 1].name : null,
    listedAt: all.listedAt,
    totals: {found: found.length, read: all.locks.length, cutAfter: all.next, restMs: scan.requests * SCAN.restMs},
  };
}

/** One reading of all locks with a prefix. Until the server has had its rest, it serves each search, order and page. */
class Scan {
  /** @type {HeldLock[]} */ locks = [];
  requests = 0;
  isFresh = true;
  #end = new AbortController();

  /** @param {string} prefix @param {HeldLock[]} earlier The locks of the scan before. */
  constructor(prefix, earlier) {
    this.prefix = prefix;
    this.listing = this.#read(earlier);
    this.rested = this.#rest();
  }

  stop() {
    this.isFresh = false;
    this.#end.abort();
  }

  /** @param {HeldLock[]} earlier @returns {Promise<Listing>} */
  async #read(earlier) {
    // Each answer takes another time to arrive. With the start that was seen first, locks of almost one age do not swap.
    const key = (/** @type {HeldLock} */ {name, holders}) => `${name}\n${holders[0].owner}`;
    const starts = new Map(earlier.map((lock) => [key(lock), lock.since]));
    for (let after; ;) {
      this.requests++;
      const page = await getLocks(this.prefix, after, SCAN.limit, this.#end.signal);
      this.locks.push(...page.locks.map((lock) => ({...lock, since: starts.get(key(lock)) ?? lock.since})));
      if (page.next == null || this.requests === SCAN.requestsMax) return {...page, locks: this.locks};
      after = page.next;
    }
  }

  /** A slow store gets as much rest as it took, also after a failure. */
  async #rest() {
    const start = performance.now();
    await this.listing.catch(() => {});
    await sleep(Math.max(this.requests * SCAN.restMs, performance.now() - start), this.#end.signal);
    this.isFresh = false;
  }
}
