// The types, the limits, and what the page remembers. page.rs joins the scripts into one, with this one first.

"use strict";

/**
 * @typedef {{host: ?string, pid: ?number, label: ?string}} Identity
 * @typedef {Identity & {id: string, share?: string}} Waiter
 * @typedef {Identity & {name: string, owner: string, share?: string, token: ?string, held_for_ms: ?number,
 *   ends_in_ms: ?number, broken: boolean}} Holder
 * @typedef {Holder & {holders?: Holder[]}} HeldLock
 * @typedef {"only" | "several" | "member"} Kind A lock with its exclusive holder, a lock of readers or permits, or one of these.
 * @typedef {{version: string, fenced: boolean, client: string, rights: string[], prefixes: string[]}} Info
 */

const PAGE_ROWS = 50;
/** Renewals and waiters make no events, so the page also asks this often. */
const POLL_MS = 3000;
/** The least pause between two listings, however many events come. */
const LISTING_GAP_MS = 500;
/** A browser opens six connections to a server. The events, the listing and a break need one each. */
const WAITER_REQUESTS_MAX = 3;
const WAITERS_UNFOLDED = 2;
const HOLDERS_UNFOLDED = 5;
/** The most holders that one request breaks. */
const BROKEN_MAX = 100;
const ANSWER_MS_MAX = 15000;
/** The server writes to an event stream every 15 s. */
const SILENCE_MS_MAX = 35000;
const RECONNECT_MS = {least: 500, most: 5000};
const TYPING_MS = 200;
const OUTCOME_MS = 12000;

const state = {
  /** @type {?Info} */ info: null,
  bearer: "",
  prefix: "",
  /** The `after` of each page behind the first, up to the shown one. @type {string[]} */ afters: [],
  /** @type {?string} */ next: null,
  /** When the shown rows were listed, by the wall clock. @type {?number} */ listedAt: null,
  /** @type {"connecting" | "open" | "closed"} */ stream: "connecting",
  isStale: false,
  isPaused: false,
  /** Whether a person has asked for the coming listing, so that a screen reader says its result. */
  isAsked: false,
  hasQueue: true,
  /** The names whose holders are all shown. @type {Set<string>} */ unfolded: new Set(),
  /** Ends all requests and loops of the current search and page. */
  watch: new AbortController(),
};
