// Opens the console in Chromium.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { extname, join } from "node:path";
import { chromium } from "playwright-core";

/** @import { Locator, Page } from "playwright-core" */

/** @type {Record<string, string>} */
const TYPES = {
  ".html": "text/html",
  ".css": "text/css",
  ".js": "text/javascript",
  ".svg": "image/svg+xml",
};

export const launch = () =>
  chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium" });

/**
 * Opens a page, and returns it with a list that collects script errors, violations of the policy,
 * and script dialogs.
 * @param {import("playwright-core").Browser} browser
 * @param {import("playwright-core").BrowserContextOptions} [options]
 */
export async function newPage(browser, options) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, ...options });
  /** @type {string[]} */
  const problems = [];
  page.setDefaultTimeout(15_000);
  page.on("pageerror", (error) => problems.push(error.stack ?? error.message));
  page.on("dialog", (dialog) => problems.push(`script dialog: ${dialog.message()}`));
  page.on("console", (message) => {
    // The browser logs failed calls, and failed fetches of the tab's icon. Tests cause both.
    const isExpected =
      message.text().startsWith("Failed to load resource") &&
      /\/v3\/|logo.svg/.test(message.location().url);
    if (message.type() === "error" && !isExpected) problems.push(message.text());
  });
  await page.addInitScript(() => {
    addEventListener("securitypolicyviolation", (event) =>
      console.error(`violates ${event.violatedDirective}`),
    );
  });
  if (process.env.RAFT_KV_CONSOLE_DIR) await serveFrom(page, process.env.RAFT_KV_CONSOLE_DIR);
  return { page, problems };
}

/**
 * Serves `/ui/` from a directory, with the member's headers. Playwright's own routing would also
 * intercept the calls, and answer their preflights in place of the members. Pages with TLS come
 * from the binary.
 * @param {Page} page @param {string} directory
 */
async function serveFrom(page, directory) {
  // An intercepted page has no address, so Chromium would treat it as a public site.
  await page.context().grantPermissions(["local-network-access"]);
  const session = await page.context().newCDPSession(page);
  session.on("Fetch.requestPaused", async ({ requestId, request }) => {
    const [base, path] = request.url.split(/\/ui\/(.*)/);
    const file = path || "index.html";
    try {
      const [{ headers }, body] = await Promise.all([
        fetch(`${base}/ui/`),
        readFile(join(directory, file), "base64"),
      ]);
      const responseHeaders = [...headers, ["content-type", TYPES[extname(file)]]]
        .filter(
          ([name], index, all) =>
            !/^(content-(type|length)|etag)$/.test(name) || index === all.length - 1,
        )
        .map(([name, value]) => ({ name, value }));
      await session.send("Fetch.fulfillRequest", {
        requestId,
        responseCode: 200,
        responseHeaders,
        body,
      });
    } catch {
      await session.send("Fetch.failRequest", { requestId, errorReason: "Failed" }).catch(() => {});
    }
  });
  await session.send("Fetch.enable", { patterns: [{ urlPattern: "http://*/ui/*" }] });
}

/**
 * Opens a link for one test, which fails if the page has had a problem.
 * @param {import("node:test").TestContext} test @param {string} origin
 * @param {import("playwright-core").BrowserContextOptions} [options]
 */
export async function openConsole(test, origin, route = "", options = {}) {
  const browser = await launch();
  const { page, problems } = await newPage(browser, options);
  test.after(async () => {
    const seen = [...problems];
    await browser.close();
    assert.deepEqual(seen, []);
  });
  await page.goto(`${origin}/ui/#/${route}`);
  return page;
}

/**
 * Waits until an element shows a text.
 * @param {Page | Locator} scope @param {string} selector @param {string | RegExp} text
 */
export const see = (scope, selector, text) =>
  scope.locator(selector, { hasText: text }).first().waitFor();

/**
 * Waits until no element shows a text.
 * @param {Page} page @param {string} selector @param {string | RegExp} text
 */
export const seeNo = (page, selector, text) =>
  page.locator(selector, { hasText: text }).first().waitFor({ state: "detached" });

/** Clicks a button. @param {Page | Locator} scope @param {string} name */
export const press = (scope, name) => scope.getByRole("button", { name, exact: true }).click();

/**
 * Clicks the button that ends a dialog, and waits for that end.
 * @param {Page} page @param {string} name
 */
export async function confirm(page, name) {
  await press(page.locator("dialog"), name);
  await page.locator("dialog").waitFor({ state: "detached" });
}

/** Follows a link within the page. @param {Page} page @param {string} route */
export const go = (page, route) => page.evaluate((hash) => location.assign(hash), `#/${route}`);

/** @param {Page} page @param {string} user */
export async function logIn(page, user, password = "secret") {
  await page.getByLabel("User", { exact: true }).fill(user);
  await page.getByLabel("Password").fill(password);
  await press(page, "Log in");
}

/** @param {Page} page @param {string} name */
export const memberRow = (page, name) =>
  page.locator("tr", { has: page.locator(".member strong", { hasText: name }) });

/**
 * Changes the responses of a call from now on, in place of any earlier change.
 * @param {Page} page @param {string} path @param {(json: any) => unknown} change
 */
export const alter = (page, path, change) =>
  page.route(`**/${path}*`, async (route) => {
    // The members end before the page does.
    const json = await route
      .fetch()
      .then((response) => response.json())
      .catch(() => undefined);
    if (json) change(json);
    await (json ? route.fulfill({ json }) : route.abort()).catch(() => {});
  });
