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
const UNSEEN = /(^ | $|(?!(?<=[^\0-\x7f])(?:\u200c|\u200d|\ufe0f))[\p{Cc}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}])/u;

/** A user's text, which cannot reorder its neighbours or pass for another text. @type {(text: string) => HTMLElement} */
function verbatim(text) {
  const digits = (/** @type {string} */ part) => Number(part.codePointAt(0)).toString(16).toUpperCase().padStart(4, "0");
  const parts = text.split(UNSEEN).map((part, at) => (at % 2 ? element("span", "code-point", `U+${digits(part)}`) : part));
  return element("bdi", "", ...parts);
}

/** The start and the end of a long name, or `null` for a short one. @type {(name: string) => ?HTMLElement} */
function folded(name) {
  const characters = (/** @type {Node} */ part) => (part instanceof Text ? [...part.data] : [part]);
  const pieces = [...verbatim(name).childNodes].flatMap((part) => /** @type {(string | Node)[]} */ (characters(part)));
  /** How many of these pieces fit. A code point is as wide as its `U+202E`. @type {(all: typeof pieces, room: number) => number} */
  const fitting = (all, room) => all.filter((piece) => (room -= typeof piece === "string" ? 1 : 7) >= 0).length;
  if (fitting(pieces, FOLD.max) === pieces.length) return null;
  const head = pieces.splice(0, fitting(pieces, FOLD.head));
  const tail = pieces.splice(-fitting(pieces.toReversed(), FOLD.tail));
  const hidesUnseen = pieces.some((piece) => typeof piece !== "string");
  const short = element("bdi", "", ...head, element("span", hidesUnseen ? "gap code-point" : "gap", "…"), ...tail);
  short.normalize();
  return short;
}

/** A lock name. The style shows a long one folded, and a screen reader gets all of it. @type {(name: string) => HTMLElement} */
function lockName(name) {
  const short = folded(name);
  if (!short) return verbatim(name);
  short.setAttribute("aria-hidden", "true");
  return element("span", "", element("span", "short", short), element("span", "whole", verbatim(name)));
}

/** Folds or unfolds the name beside this button. @type {(button: Element, isUnfolded?: boolean) => void} */
function toggleFold(button, isUnfolded = button.ariaExpanded !== "true") {
  button.ariaExpanded = `${isUnfolded}`;
  button.parentElement?.classList.toggle("unfolded", isUnfolded);
}

/** The label, and the host with the pid, as far as they are known. @type {(who: Identity) => HTMLElement[]} */
function identity({host, pid, label}) {
  const place = [host ? verbatim(host) : "", host && pid != null ? ", " : "", pid != null ? `pid\u00a0${pid}` : ""];
  const lines = [label ? [verbatim(label)] : [], place.filter(Boolean)].filter((line) => line.length);
  return lines.map((line, at) => element("div", at ? "soft" : "", ...line));
}

/** The server's log names a holder by the same digits. @type {(holder: Holder) => HTMLElement[]} */
function holderLines(holder) {
  return [...identity(holder), element("div", "soft owner", "owner ", verbatim(holder.owner))];
}

/** @type {(waiter: Waiter) => HTMLElement[]} */
function waiterLines(waiter) {
  const lines = identity(waiter);
  return lines.length ? lines : [element("div", "", "owner ", verbatim(waiter.id))];
}

/** @type {(count: number, noun: string) => string} */
const counted = (count, noun) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;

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
