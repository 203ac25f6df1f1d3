// The page, as a person reads and uses it.

import assert from "node:assert/strict";
import axe from "axe-core";
import type { Locator, Page } from "playwright-core";
import { eventually } from "./eventually.ts";

export class Tab {
  page: Page;
  #requests: string[] = [];

  constructor(page: Page) {
    this.page = page;
    page.on("request", (request) => this.#requests.push(new URL(request.url()).pathname));
  }

  /** How often the page has sent a request, such as `locks`. */
  count(request: string): number {
    return this.#requests.filter((path) => path.endsWith(`/v1/${request}`)).length;
  }

  /** Returns once a listing that started after this call is shown. */
  async refreshed(): Promise<void> {
    const before = this.count("locks");
    await eventually(() => this.count("locks") >= before + 2, true);
  }

  /** The visible text of each match, with one space for any white space. */
  async texts(selector: string): Promise<string[]> {
    const read = (nodes: HTMLElement[]) => nodes.filter((node) => node.checkVisibility()).map((node) => node.innerText);
    return (await this.page.locator(selector).evaluateAll(read)).map((text) => text.replace(/\s+/g, " ").trim());
  }

  /** Waits until the matches have these texts. */
  shows(selector: string, wanted: string[] | RegExp): Promise<void> {
    return eventually(() => this.texts(selector), wanted);
  }

  lists(names: string[]): Promise<void> {
    return this.shows("tbody th", names);
  }

  /** Replaces the text of a search field. */
  search(text: string, name: "Name or holder" | "Name starts with" = "Name or holder"): Promise<void> {
    return this.page.getByRole("searchbox", { name }).fill(text);
  }

  isLive(): Promise<void> {
    return this.shows("#liveness", ["Live"]);
  }

  button(name: string): Locator {
    return this.page.getByRole("button", { name, exact: true });
  }

  async press(...keys: string[]): Promise<void> {
    for (const key of keys) await this.page.keyboard.press(key);
  }

  /** Waits until the element with this label or text has the focus. */
  focuses(name: string): Promise<void> {
    const read = () => {
      const node = document.activeElement as HTMLInputElement;
      return (node.ariaLabel ?? (node.labels?.[0] ?? node).innerText).trim();
    };
    return eventually(() => this.page.evaluate(read), name);
  }

  async signIn(bearer: string): Promise<void> {
    await this.focuses("Bearer token");
    await this.page.keyboard.insertText(bearer);
    await this.press("Enter");
  }

  /** All rules of axe-core in light, and the contrast in dark too. */
  async assertAccessible(): Promise<void> {
    if (await this.page.evaluate("!window.axe")) await this.page.evaluate(axe.source);
    const runs = [["dark", { runOnly: ["color-contrast", "link-in-text-block"] }], ["light", {}]] as const;
    for (const [colorScheme, rules] of runs) {
      await this.page.emulateMedia({ colorScheme });
      const options = JSON.stringify({ ...rules, preload: false, resultTypes: ["violations"] });
      const violations: axe.Result[] = await this.page.evaluate(`axe.run(${options}).then((all) => all.violations)`);
      assert.deepEqual(violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${colorScheme}: ${id}: ${html}`)), []);
    }
  }

  /** Nothing is wider than the window, and no text is cut off. */
  async assertFits(): Promise<void> {
    const cut = (nodes: HTMLElement[]) => nodes.filter((node) => node.scrollWidth > node.clientWidth + 1).map((node) => node.outerHTML.slice(0, 200));
    assert.deepEqual(await this.page.locator("html, tbody th, tbody td, dialog, dd").evaluateAll(cut), []);
  }
}
