// The table, and what stands around it.

/** The start or the end of a lease. */
class Moment {
  /** By `performance.now()`. @type {?number} */ at = null;

  /** @param {Element} cell @param {(aheadMs: number) => string} words */
  constructor(cell, words) {
    this.relative = cell.children[0];
    this.absolute = cell.children[1];
    this.words = words;
  }

  /** @param {?number} at */
  set(at) {
    // The time of an answer on its way must not make the shown second jump.
    if (at == null || this.at == null || Math.abs(at - this.at) > 1000) {
      const date = new Date(at == null ? NaN : Date.now() + at - performance.now());
      const isDate = !Number.isNaN(date.getTime());
      this.at = at;
      this.absolute.setAttribute("datetime", isDate ? date.toISOString() : "");
      fill(this.absolute, isDate ? clockTime(date) : "");
    }
    this.tick();
  }

  tick() {
    fill(this.relative, this.at == null ? element("span", "soft", "unknown") : this.words(this.at - performance.now()));
  }
}

/** A lock, or one of its readers or holders of permits. Lives as long as that is listed, so that focus and selection survive a refresh. */
class Row {
  /** @type {HTMLElement} */ node = byId("row").content.firstElementChild.cloneNode(true);
  since = new Moment(this.part(".since"), (aheadMs) => `${duration(-aheadMs)} ago`);
  until = new Moment(this.part(".until"), (aheadMs) => `in ${duration(aheadMs)}`);
  /** @type {Kind} */ kind = "only";
  /** @type {Holder[]} */ holders = [];

  /** @param {string} name */
  constructor(name) {
    this.name = name;
    this.part(".action button").addEventListener("click", () => askToBreak(this.kind, this.holders));
    this.part(".holder button").addEventListener("click", () => toggleHolders(name));
    this.part(".fold").addEventListener("click", () => toggleFold(this.part(".fold")));
  }

  /** @param {string} selector */
  part(selector) {
    return /** @type {HTMLElement} */ (this.node.querySelector(selector));
  }

  /** @param {Kind} kind @param {Holder[]} holders @param {HeldLock} lock */
  show(kind, holders, lock) {
    Object.assign(this, {kind, holders});
    const [holder] = holders, name = verbatim(this.name), isSeveral = kind === "several";
    this.node.className = kind;
    const title = kind === "member" ? [shareOf(holder), element("span", "unseen", " of ", name)] : [element("span", "mono", lockName(this.name))];
    const subject = {only: "", several: "all of ", member: `${holder.label ?? holder.host ?? "owner"} (${holder.owner}) of `}[kind];
    this.part(".action button").setAttribute("aria-label", `Break ${subject}${name.textContent}`);
    fill(this.part(".action button"), isSeveral ? "Break all" : "Break");
    fill(this.part(".name > span"), ...title);
    this.part(".fold").hidden = !this.part(".name .short");
    this.part(".name .tag").hidden = !holders.every(({broken}) => broken);
    fill(this.part(".holder > div"), ...(isSeveral ? [shares(holders)] : holderLines(holder)));
    this.part(".holder button").hidden = !isSeveral || firstMembers(lock).length === holders.length;
    fill(this.part(".holder button"), state.unfolded.has(this.name) ? "Show fewer" : `Show all ${holders.length}`);
    fill(this.part(".token .mono"), holder.token ?? "");
    this.since.set(holder.since);
    this.until.set(holder.until);
  }

  /** @param {?Waiter[]} waiters `null` if the store could not be asked. */
  showWaiters(waiters) {
    const owners = new Set(this.holders.map(({owner}) => owner));
    const others = (waiters ?? []).filter((waiter) => !owners.has(waiter.id));
    const hasShares = this.kind === "several" || !others.every(isExclusive);
    const share = (/** @type {Waiter} */ waiter) => (hasShares ? element("div", "soft", shareOf(waiter)) : "");
    const items = others.map((waiter) => element("li", "", ...waiterLines(waiter), share(waiter)));
    const folded = items.splice(WAITERS_UNFOLDED);
    if (!folded.length && document.activeElement === this.part("summary")) this.part(".name").focus();
    fill(this.part(".waiters > span"), items.length ? "" : waiters ? "none" : "unknown");
    fill(this.part(".waiters > ol"), ...items);
    fill(this.part("summary"), `${folded.length} more`);
    fill(this.part("details ol"), ...folded);
    this.part("details").hidden = !folded.length;
  }
}

/** In the order of the table. The key is the lock name, and for a member also its owner. @type {Map<string, Row>} */
let rows = new Map();

/** The readers or holders of permits that have a row without **Show all**. @type {(lock: HeldLock) => Holder[]} */
const firstMembers = (lock) => lock.found.slice(0, HOLDERS_UNFOLDED);

/** @type {(lock: HeldLock) => {key: string, kind: Kind, holders: Holder[], lock: HeldLock}[]} */
function rowsOf(lock) {
  const {name, holders} = lock;
  if (isExclusive(holders[0])) return [{key: name, kind: "only", holders, lock}];
  const members = state.unfolded.has(name) ? holders : firstMembers(lock);
  const member = (/** @type {Holder} */ holder) => ({key: `${name}\n${holder.owner}`, kind: /** @type {Kind} */ ("member"), holders: [holder], lock});
  return [{key: name, kind: "several", holders, lock}, ...members.map(member)];
}

/** @type {(locks: HeldLock[]) => void} */
function showRows(locks) {
  const before = rows, body = byId("rows"), wanted = locks.flatMap(rowsOf);
  rows = new Map(wanted.map(({key, holders}) => [key, before.get(key) ?? new Row(holders[0].name)]));
  for (const [key, row] of before) if (!rows.has(key)) row.node.remove();
  for (const name of state.unfolded) if (!rows.has(name)) state.unfolded.delete(name);
  for (const {key, kind, holders, lock} of wanted) rows.get(key)?.show(kind, holders, lock);
  // To move a row would take its focus. So the others move around the one that has it.
  let place = body.firstElementChild;
  for (const {node} of rows.values()) {
    if (node === place || node.contains(document.activeElement)) place = node.nextElementSibling;
    else body.insertBefore(node, place);
  }
  byId("table").hidden = !rows.size;
}

/** @type {(name: string) => void} */
function toggleHolders(name) {
  if (!state.unfolded.delete(name)) state.unfolded.add(name);
  watch();
}

/** @returns {number | undefined} */
const focusedPlace = () => document.activeElement?.closest("tr")?.sectionRowIndex;

/** For a `change` that may remove what has the focus. @type {(change: () => void) => void} */
function keepingFocus(change) {
  const focused = document.activeElement, place = focusedPlace();
  change();
  if (focused && !focused.getClientRects().length) focusNear(place);
}

/** The row that is in this place now, or else the heading. @type {(place: number | undefined) => void} */
function focusNear(place) {
  const heir = place == null ? null : [...rows.values()][Math.min(place, rows.size - 1)];
  (heir?.part(".name") ?? byId("title")).focus({preventScroll: true});
}

/** @type {(listing: Listing) => void} */
function showListing({locks, next, listedAt, totals}) {
  Object.assign(state, {next, listedAt, isStale: false, isDelayed: (totals?.restMs ?? 0) > POLL_MS});
  const page = state.afters.length + 1, isPaged = page > 1 || next != null;
  const count = totals
    ? (searchWords().length ? `${totals.found.toLocaleString("en")} of ` : "") + counted(totals.read, "lock")
    : counted(locks.length, "lock") + (isPaged ? ` on page ${page}` : "");
  const pages = `Page ${page}${totals ? ` of ${Math.ceil(totals.found / PAGE_ROWS)}` : ""}`;
  showRows(locks);
  showSort();
  fill(byId("problem"));
  fill(byId("count"), count);
  fill(byId("bound"), ...boundNote(totals));
  fill(byId("page"), pages);
  fill(byId("empty"), ...emptyNote(totals));
  byId("empty").hidden = locks.length > 0;
  byId("pages").hidden = !isPaged;
  byId("previous").setAttribute("aria-disabled", page === 1);
  byId("next").setAttribute("aria-disabled", next == null);
  const order = state.sort === "name" ? "" : `, the ${state.sort} first`, place = totals && isPaged ? `. ${pages}` : "";
  if (state.isAsked) byId("found").textContent = count + order + place + (totals?.cutAfter ? ". Not all locks were read." : "");
  state.isAsked = false;
}

function showSort() {
  byId("by-name").parentElement.ariaSort = state.sort === "name" ? "ascending" : null;
  byId("by-age").parentElement.ariaSort = {name: null, oldest: "ascending", newest: "descending"}[state.sort];
}

/** @type {(totals?: Totals) => (Node | string)[]} */
function boundNote(totals) {
  if (!totals?.cutAfter) return [];
  return [
    element("strong", "", "Not all locks were read."),
    ` The search and the order cover only the first ${counted(totals.read, "lock")} by name, up to `,
    element("span", "mono", lockName(totals.cutAfter)),
    ". Use “Name starts with” to reach the others.",
  ];
}

/** @type {(totals?: Totals) => (Node | string)[]} */
function emptyNote(totals) {
  if (!totals?.read) return state.prefix ? ["No held lock starts with ", verbatim(state.prefix), "."] : ["No lock is held."];
  const scope = totals.cutAfter ? [" that was read"] : state.prefix ? [" that starts with ", verbatim(state.prefix)] : [];
  return ["No held lock", ...scope, " matches ", verbatim(state.search.trim()), "."];
}

function clearListing() {
  Object.assign(state, {next: null, listedAt: null});
  showRows([]);
  fill(byId("count"));
  fill(byId("bound"));
  byId("empty").hidden = byId("pages").hidden = true;
}

/** @type {(problem: Problem) => void} */
function showProblem(problem) {
  // After a refusal, or for another search, the old rows would mislead.
  if (state.isAsked || ["forbidden", "invalid"].includes(problem.kind)) clearListing();
  state.isStale = true;
  const age = state.listedAt == null ? "" : ` This list is from ${clockTime(new Date(state.listedAt))}.`;
  byId("locks").hidden = false;
  fill(byId("problem"), verbatim(problem.message), age);
}

function showLiveness() {
  const [words, tone] =
    state.isPaused ? ["Paused", ""]
    : state.isStale ? ["Not live", "bad"]
    : state.isDelayed ? ["Delayed: many locks to read", "warn"]
    : state.stream === "closed" ? [`Not live: refreshed every ${POLL_MS / 1000} s`, "warn"]
    : state.stream === "open" ? ["Live", "good"]
    : ["Connecting", ""];
  fill(byId("liveness"), words);
  byId("liveness").className = `tag ${tone}`;
  byId("table").classList.toggle("stale", state.isStale);
}

/** A server of 0.1.0 tells none of these facts. @type {(id: string, text?: ?string) => void} */
function showFact(id, text) {
  fill(byId(id), text ? verbatim(text) : "");
  byId(id).parentElement.hidden = !text;
}

/** @type {(info: ?Info) => void} */
function showInfo(info) {
  state.info = info;
  byId("locks").hidden = byId("about").hidden = byId("store").hidden = byId("client").hidden = !info;
  byId("sign-out").hidden = !info || !state.bearer;
  // An address starts with the kind of its store.
  showFact("store-name", info?.store_address ?? info?.store);
  showFact("server-name", info?.server);
  if (!info) return;
  const prefixes = info.prefixes.includes("") ? [] : info.prefixes;
  const scope = prefixes.flatMap((prefix, at) => [at ? ", " : " · names that start with ", verbatim(prefix)]);
  fill(byId("client"), "Client ", verbatim(info.client), ...scope);
  fill(byId("version"), info.version);
  fill(byId("store"), info.fenced ? "Fenced store" : "Approximate store");
  fill(byId("promise"), info.fenced
    ? "Fenced: each grant has a growing token, so a fence at the resource can refuse a holder that has lost its lock."
    : "Approximate: grants have no token, and after a fault two holders may overlap. Use these locks only for efficiency.");
  byId("store").classList.toggle("warn", !info.fenced);
  byId("no-queue").hidden = state.hasQueue;
  byId("table").classList.toggle("with-tokens", info.fenced);
  byId("table").classList.toggle("with-waiters", state.hasQueue);
  byId("table").classList.toggle("with-break", info.rights.includes("break"));
}
