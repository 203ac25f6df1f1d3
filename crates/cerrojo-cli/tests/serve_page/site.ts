// What a test gets: a tab, which must stay free of errors, policy violations and requests to elsewhere.

import assert from "node:assert/strict";
import type { Disposable, Page } from "playwright-core";
import { LIMIT_MS } from "./eventually.ts";
import { Tab } from "./tab.ts";

/** Scripts that change the page's timers. */
const PACES = {
  real: "",
  /** Its pauses are a tenth as long. Its limits on answers stay. */
  quick: "{ const set = setTimeout; setTimeout = (run, ms) => set(run, ms <= 5000 ? ms / 10 : ms); }",
  /** The same, and only an event starts another listing. */
  unpolled: `{ const set = setTimeout;
    setTimeout = (run, ms) => set(run, ms === POLL_MS - LISTING_GAP_MS ? 2 ** 30 : ms <= 5000 ? ms / 10 : ms); }`,
};

const REPORT_VIOLATIONS = `addEventListener("securitypolicyviolation",
  (event) => reportError(new Error(event.violatedDirective + " refuses " + event.blockedURI)))`;

type Options = { pace?: keyof typeof PACES; prepare?: (tab: Tab) => Promise<unknown> };

export class Site {
  #page: Page;
  #script?: Disposable;
  #faults: string[] = [];

  constructor(page: Page) {
    this.#page = page;
  }

  async open(url: string, { pace = "quick", prepare }: Options = {}): Promise<Tab> {
    const [page, tab, base] = [this.#page, new Tab(this.#page), new URL(".", url).href];
    page.setDefaultTimeout(LIMIT_MS);
    page.on("pageerror", (error) => this.#faults.push(String(error.stack)));
    page.on("console", (line) => /Content.Security.Policy/i.test(line.text()) && this.#faults.push(line.text()));
    page.on("request", (request) => request.url().startsWith(base) || this.#faults.push(`a request to ${request.url()}`));
    this.#script = await page.addInitScript(`${PACES[pace]}\n${REPORT_VIOLATIONS}`);
    await page.setViewportSize({ width: 1280, height: 720 });
    await prepare?.(tab);
    await page.goto(url);
    return tab;
  }

  /** Clears the tab for the next test. A new tab would cost more than most tests. */
  async finish(): Promise<void> {
    await this.#page.evaluate("sessionStorage.clear()");
    await this.#script?.dispose();
    await this.#page.goto("about:blank");
    await this.#page.unrouteAll({ behavior: "ignoreErrors" });
    for (const event of ["pageerror", "console", "request"]) this.#page.removeAllListeners(event);
    assert.deepEqual(this.#faults, []);
  }

  async describe(): Promise<string> {
    const text = await this.#page.innerText("body", { timeout: 5000 }).catch(String);
    return `faults: ${this.#faults}\nthe page says: ${text.replace(/\s+/g, " ").slice(0, 2000)}`;
  }
}
