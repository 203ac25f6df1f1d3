// The search, the order and the pages. The fragment of the address has the first two, so they can be linked.

/** The store lists only by name and prefix. For anything else the page needs all locks. */
const needsScan = () => searchWords().length > 0 || state.sort !== "name";

/** Drops what the table puts around the values, so that a holder copied from it is found. @returns {string[]} */
function searchWords() {
  return caseless(state.search).replace(/\b(pid|owner)[\s=](?=[0-9a-f])/g, " ").split(/[\s,]+/).filter(Boolean);
}

/** @type {(text: string) => string} */
const caseless = (text) => text.normalize().toLowerCase();

/** A few digits are part of many pids and owners, so those must match more closely. @type {(holder: Identity & {name: string, owner: string}, words: string[]) => boolean} */
function isFound({name, label, host, pid, owner}, words) {
  const text = caseless([name, label, host].join("\n"));
  const isOwner = (/** @type {string} */ word) => word.length >= OWNER_DIGITS_MIN && (owner.startsWith(word) || word.startsWith(owner));
  return words.every((word) => text.includes(word) || word === pid?.toString() || isOwner(word));
}

/** The locks that the search finds, in the chosen order. @type {(locks: HeldLock[]) => HeldLock[]} */
function select(locks) {
  const words = searchWords(), sign = state.sort === "newest" ? -1 : 1;
  const found = locks
    .map((lock) => ({...lock, found: lock.holders.filter((holder) => isFound(holder, words))}))
    .filter((lock) => lock.found.length);
  if (state.sort === "name") return found;
  // An unknown age comes last. Locks of the same age stay in the order of their names.
  const rank = (/** @type {HeldLock} */ {since}) => (since == null ? Number.MAX_VALUE : sign * since);
  return found.sort((one, other) => rank(one) - rank(other));
}

/** @type {(afters: string[]) => void} */
function turnTo(afters) {
  Object.assign(state, {afters, next: null, isAsked: true});
  watch();
}

function search() {
  Object.assign(state, {prefix: byId("prefix").value, search: byId("words").value});
  const fields = Object.entries({prefix: state.prefix, search: state.search, sort: state.sort === "name" ? "" : state.sort});
  const fragment = new URLSearchParams(fields.filter(([, value]) => value)).toString();
  history.replaceState(null, "", location.href.split("#")[0] + (fragment && `#${fragment}`));
  turnTo([]);
}

/** @type {(sort: Sort) => void} */
function sortBy(sort) {
  state.sort = sort;
  search();
}

function readAddress() {
  const fields = new URLSearchParams(location.hash.slice(1)), sort = fields.get("sort");
  byId("prefix").value = fields.get("prefix") ?? "";
  byId("words").value = fields.get("search") ?? "";
  Object.assign(state, {prefix: byId("prefix").value, search: byId("words").value});
  state.sort = sort === "oldest" || sort === "newest" ? sort : "name";
}
