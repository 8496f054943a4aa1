// Keys, values and names with markup, control characters and invalid UTF-8 must appear as text.

import assert from "node:assert/strict";
import { test } from "node:test";
import { confirm, go, logIn, openConsole, press, see } from "./support/browser.js";
import { Cluster, until } from "./support/cluster.js";

const MARKUP = "<img src=x onerror=alert(1)><script>alert(2)&amp;\"'#?%";
/** A name must be UTF-8. This one has a bell, an escape sequence and a right-to-left override. */
const NAME = `${MARKUP}\x07\x1b[31m\u202eé`;
const SHOWN_NAME = `${MARKUP}\\x07\\x1b[31m\\xe2\\x80\\xaeé`;
/** Adds a NUL, a stray byte, an overlong form and a surrogate. */
const BYTES = `${Buffer.from(NAME).toString("latin1")}\0\xff\xc0\x80\xed\xa0\x80`;
const SHOWN = `${SHOWN_NAME}\\x00\\xff\\xc0\\x80\\xed\\xa0\\x80`;

/**
 * Waits for a text, and checks that data has made no element and hides no character.
 * @param {import("playwright-core").Page} page @param {string} selector
 */
async function seeAsText(page, selector, text = SHOWN) {
  await see(page, selector, text);
  assert.equal(await page.locator("body script, img:not(.brand img)").count(), 0);
  const shown = (await page.locator("body").textContent()) ?? "";
  assert.doesNotMatch(shown.replace(/[\n\t]/g, ""), /[\p{Cc}\p{Cf}\ufffd]/u);
}

test("odd bytes in keys and values are text in every view, and survive links and edits", async (t) => {
  const cluster = await Cluster.start(t);
  const key = `${BYTES}/\\x41\r\n${BYTES}`;
  await cluster.put(key, "plain");
  await cluster.put(key, BYTES);
  await cluster.put(
    "json",
    JSON.stringify({ apiVersion: "v1", kind: MARKUP, metadata: { name: NAME } }).replace(
      /[^\0-\x7f]/g,
      (c) => Buffer.from(c).toString("latin1"),
    ),
  );
  const page = await openConsole(t, cluster.members[0].url, "keys");
  await seeAsText(page, ".detail td");
  await page.locator(".tree-row", { hasText: SHOWN }).click();
  await page.locator(".tree-row[aria-level='2']", { hasText: SHOWN }).click();
  await see(page, "pre", "3c 69 6d 67");
  await page.reload();
  await seeAsText(page, ".tree-row[aria-selected=true]", `\\x41\\x0d\\x0a${SHOWN}`);
  await press(page, "Text");
  await seeAsText(page, "pre");

  await press(page, "Edit");
  await press(page.locator("dialog"), "Text");
  await see(page, "dialog .notice", "edit it as hex");
  await page.getByLabel("Value").fill(`${await page.getByLabel("Value").inputValue()} 0d`);
  await press(page, "Review");
  await seeAsText(page, "dialog p");
  await confirm(page, "Save");
  assert.equal(await cluster.get(key), `${BYTES}\r`);
  await page.getByRole("link", { name: "History" }).click();
  await seeAsText(page, ".diff ins", "0d");

  for (const [route, selector, text] of [
    ["keys?q=%5Cxff", ".results a", SHOWN],
    ["keys?q=<img&in=values", ".results small", SHOWN],
    ["keys?key=json", ".kubernetes", SHOWN_NAME],
    ["keys?key=json", "pre", "<img src=x"],
    [`keys?regex=1&q=(${encodeURIComponent(NAME)}`, ".results .notice", "Cannot search"],
    ["keys?key=%ff%&rev=x&at=999999999999999&v=-1", ".detail", "does not exist"],
    ["space", "td", SHOWN],
  ]) {
    await go(page, route);
    await see(page, selector, text);
    if (!route.includes("%ff")) await seeAsText(page, selector, text);
  }
});

test("odd bytes in names of members, users, roles, locks and prefixes are text", async (t) => {
  // A member refuses control characters in its name, but not a right-to-left override.
  const name = "<img src onerror>\u202e";
  const cluster = await Cluster.start(t, 1, ["--warning-unary-request-duration=1ns"], name);
  await cluster.addUser(NAME, [["READWRITE", BYTES, "\xff"]]);
  await cluster.call("auth/user/grant", { user: NAME, role: "root" });
  await cluster.call("election/campaign", {
    name: btoa(BYTES),
    lease: await cluster.lease(600),
    value: btoa(BYTES.slice(-20)),
  });
  await cluster.enableAuth();
  cluster.token = (
    await cluster.call("auth/authenticate", { name: NAME, password: "secret" })
  ).token;
  const page = await openConsole(t, cluster.members[0].url);
  await logIn(page, NAME);
  await seeAsText(page, ".user", SHOWN_NAME);
  await seeAsText(page, ".member", "<img src onerror>\\xe2\\x80\\xae");
  await seeAsText(page, ".chart footer", "<img src onerror>");
  await seeAsText(page, "td", "ready to serve");

  await go(page, "users");
  await seeAsText(page, ".badge", SHOWN_NAME);
  await seeAsText(page, ".permission");
  await page.getByRole("button", { name: "Grant role" }).last().click();
  await page.locator("option", { hasText: SHOWN_NAME }).waitFor({ state: "attached" });
  await confirm(page, "Cancel");

  await go(page, "leases");
  await seeAsText(page, "tr:has(.badge) td:nth-child(3)", "\\x00\\xff");
  await seeAsText(page, "tr:has(.badge)");
  await press(page, "Revoke");
  await seeAsText(page, "dialog");
  await confirm(page, "Cancel");

  await go(page, "load");
  await until("the prefix is listed", async () => {
    await cluster.put("<b>\x07\xff/key", "x");
    return page.getByRole("link", { name: "<b>\\x07\\xff/" }).isVisible();
  });
  await seeAsText(page, ".pair td", SHOWN_NAME);
  await seeAsText(page, "tr", "Put <b>\\x07\\xff/key");
});

test("text with CRLF, a byte order mark and joiners keeps these bytes in an edit", async (t) => {
  const cluster = await Cluster.start(t);
  const value = Buffer.from("\ufeffمی\u200cروم\r\n👩\u200d💻\r\n").toString("latin1");
  await cluster.put("text", value);
  await cluster.put("mixed", "a\r\nb\n");
  const page = await openConsole(t, cluster.members[0].url, "keys?key=text");
  await press(page, "Edit");
  await page.keyboard.press("Control+End");
  await page.keyboard.type("more\n");
  await press(page, "Review");
  await confirm(page, "Save");
  assert.equal(await cluster.get("text"), `${value}more\r\n`);

  await go(page, "keys?key=mixed");
  await see(page, "pre", "a\\x0d");
  await press(page, "Edit");
  assert.equal(await page.getByLabel("Value").inputValue(), "61 0d 0a 62 0a");
  await confirm(page, "Cancel");

  await press(page, "New key");
  await page.getByRole("textbox", { name: "Key" }).fill("pasted");
  await page.getByLabel("Value").fill("a\r\nb");
  await see(page, "dialog small", "saved with LF");
  await press(page, "CRLF");
  await press(page, "Review");
  await confirm(page, "Save");
  assert.equal(await cluster.get("pasted"), "a\r\nb");
});

test("keys that differ only in spaces, or at the end of a long name, look different", async (t) => {
  const cluster = await Cluster.start(t);
  await cluster.putAll([" a b", "a b", "a b ", "a\xc2\xa0b"]);
  const page = await openConsole(t, cluster.members[0].url, "keys");
  await see(page, ".tree-row", "a b");
  assert.deepEqual(await page.locator(".tree-row .name").allTextContents(), [
    "\\x20a b",
    "a b",
    "a b\\x20",
    "a\\xc2\\xa0b",
  ]);

  await cluster.put(`${"long-".repeat(60)}end`, "x");
  await go(page, "space");
  const label = page.locator(".treemap strong", { hasText: "-end" });
  const [tile, text] = [await label.boundingBox(), await label.locator("bdi").boundingBox()];
  assert.ok(tile && text && text.x < tile.x && text.x + text.width <= tile.x + tile.width);
});
