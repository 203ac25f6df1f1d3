// The types, the limits, and what the page remembers. page.rs joins the scripts into one, with this one first.

"use strict";

/**
 * @typedef {{host: ?string, pid: ?number, label: ?string}} Identity
 * @typedef {Identity & {id: string, share?: string}} Waiter
 * @typedef {Identity & {name: string, owner: string, share?: string, token: ?string, held_for_ms: ?number,
 *   ends_in_ms: ?number, broken: boolean}} ListedHolder
 * @typedef {ListedHolder & {since: ?number, until: ?number}} Holder The two times are by `performance.now()`.
 * @typedef {{name: string, since: ?number, holders: Holder[], found: Holder[]}} HeldLock `found` are the holders that the search finds.
 * @typedef {{found: number, read: number, cutAfter: ?string, restMs: number}} Totals Of a scan, which read no name behind `cutAfter`.
 * @typedef {{locks: HeldLock[], next: ?string, listedAt: number, totals?: Totals}} Listing
 * @typedef {"name" | "oldest" | "newest"} Sort
 * @typedef {"only" | "several" | "member"} Kind A lock with its exclusive holder, a lock of readers or permits, or one of these.
 * @typedef {{version: string, fenced: boolean, client: string, rights: string[], prefixes: string[],
 *   store?: string, store_address?: ?string, server?: ?string}} Info
 */

const PAGE_ROWS = 50;
/** Renewals and waiters make no events, so the page also asks this often. */
const POLL_MS = 3000;
/** The least pause between two listings, however many events come. */
const LISTING_GAP_MS = 500;
/** A scan asks for `limit` locks at a time. Before the next scan, the page rests `restMs` for each request. */
const SCAN = {limit: 1000, requestsMax: 10, restMs: 1000};
/** The search takes no shorter word for the start of an owner. */
const OWNER_DIGITS_MIN = 4;
/** In characters. A name that is longer than `max` is folded to its `head` and its `tail`, which has room for a UUID. */
const FOLD = {max: 90, head: 28, tail: 36};
/** A browser opens six connections to a server. The events, the listing and a break need one each. */
const WAITER_REQUESTS_MAX = 3;
const WAITERS_UNFOLDED = 2;
const HOLDERS_UNFOLDED = 5;
/** The most holders that one request breaks. */
const BROKEN_MAX = 100;
const ANSWER_MS_MAX = 15000;
/** A server writes to an event stream every 3 s, and one of 0.1.0 every 15 s. */
const SILENCE_MS_MAX = 35000;
const RECONNECT_MS = {least: 500, most: 5000};
const TYPING_MS = 200;
const OUTCOME_MS = 12000;

const state = {
  /** @type {?Info} */ info: null,
  bearer: "",
  prefix: "",
  search: "",
  /** @type {Sort} */ sort: "name",
  /** The latest scan, while the search or the order needs it. @type {?Scan} */ scan: null,
  /** The last name of each page before the shown one. @type {string[]} */ afters: [],
  /** @type {?string} */ next: null,
  /** When the shown rows were listed, by the wall clock. @type {?number} */ listedAt: null,
  /** @type {"connecting" | "open" | "closed"} */ stream: "connecting",
  isStale: false,
  /** Whether the rest between two scans is longer than `POLL_MS`. */
  isDelayed: false,
  isPaused: false,
  /** Whether a person has asked for the coming listing, so that a screen reader says its result. */
  isAsked: false,
  hasQueue: true,
  /** The names whose holders are all shown. @type {Set<string>} */ unfolded: new Set(),
  /** Ends all requests and loops of the current search and page. */
  watch: new AbortController(),
};
