// Text. What a user wrote reaches the document only as text nodes and attribute values.

/** @type {(id: string) => any} */
const byId = (id) => document.getElementById(id);

/** @type {(tag: string, className: string, ...children: (Node | string)[]) => HTMLElement} */
function element(tag, className, ...children) {
  const made = Object.assign(document.createElement(tag), {className});
  made.append(...children);
  return made;
}

/**
 * Leaves equal content alone, so that a selection stays and a live region stays silent.
 * @type {(parent: Element, ...children: (Node | string)[]) => void}
 */
function fill(parent, ...children) {
  const wanted = /** @type {Element} */ (parent.cloneNode());
  wanted.append(...children.filter((child) => child !== ""));
  if (!wanted.isEqualNode(parent)) parent.replaceChildren(...wanted.childNodes);
}

/** Characters that hide or reorder text. Joiners and variation selectors are part of emoji and of many scripts. */
const UNSEEN = /(^ | $|(?!(?<=[^\0-\x7f])[\u200c\u200d\ufe0f])[\p{Cc}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}])/u;

/** A user's text, which cannot reorder its neighbours or pass for another text. @type {(text: string) => HTMLElement} */
function verbatim(text) {
  const digits = (/** @type {string} */ part) => Number(part.codePointAt(0)).toString(16).toUpperCase().padStart(4, "0");
  const parts = text.split(UNSEEN).map((part, at) => (at % 2 ? element("span", "code-point", `U+${digits(part)}`) : part));
  return element("bdi", "", ...parts);
}

/** @type {(who: Identity, id: string) => HTMLElement[]} */
function identity({host, pid, label}, id) {
  const place = [host ? verbatim(host) : "", host && pid != null ? ", " : "", pid != null ? `pid\u00a0${pid}` : ""];
  const lines = [label ? [verbatim(label)] : [], place.filter(Boolean)].filter((line) => line.length);
  if (!lines.length) lines.push(["owner ", verbatim(id)]);
  return lines.map((line, at) => element("div", at ? "soft" : "", ...line));
}

/** @type {(count: number, noun: string) => string} */
const counted = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;

/** @type {(who: {share?: string}) => boolean} */
const isExclusive = ({share}) => (share ?? "exclusive") === "exclusive";

/** What these holders or waiters, all of one kind, take together. @type {(all: {share?: string}[]) => string} */
function shares(all) {
  if (isExclusive(all[0])) return "exclusive";
  if (all[0].share === "shared") return counted(all.length, "reader");
  const numbers = all.map(({share}) => String(share).split("/").map(Number));
  return `${numbers.reduce((sum, [taken]) => sum + taken, 0)} of ${counted(numbers[0][1], "permit")}`;
}

/** @type {(who: {share?: string}) => string} */
const shareOf = (who) => (who.share === "shared" ? "reader" : shares([who]));

/** @type {(ms: number) => string} */
function duration(ms) {
  const s = Math.floor(ms / 1000), min = Math.floor(s / 60), h = Math.floor(min / 60);
  if (h >= 24) return `${Math.floor(h / 24)} d ${h % 24} h`;
  if (h >= 1) return `${h} h ${min % 60} min`;
  if (min >= 1) return `${min} min ${s % 60} s`;
  return s >= 1 ? `${s} s` : "under 1 s";
}

const TIME = new Intl.DateTimeFormat(undefined, {timeStyle: "medium"});
const DAY_AND_TIME = new Intl.DateTimeFormat(undefined, {month: "short", day: "numeric", hour: "numeric", minute: "2-digit"});

/** @type {(date: Date) => string} */
const clockTime = (date) => (date.toDateString() === new Date().toDateString() ? TIME : DAY_AND_TIME).format(date);
