import assert from "node:assert/strict";
import { test } from "node:test";
import { go, openConsole, see } from "./support/browser.js";
import { Cluster, numbered } from "./support/cluster.js";

/** An unoptimised server needs a smaller number. */
const KEYS = Number(process.env.RAFT_KV_CONSOLE_KEYS ?? 1_000_000);

test("tree stays fast with a million keys in one folder", async (t) => {
  const cluster = await Cluster.start(t, 1, ["--max-txn-ops=10000"]);
  const keys = numbered("flat/", KEYS);
  await cluster.putAll(keys, "x".repeat(100), 5000);
  const [middle, last] = [keys[KEYS >> 1], keys[KEYS - 1]];
  const page = await openConsole(t, cluster.members[0].url);
  await see(page, ".health", "Healthy");

  /**
   * Runs `action`, and waits for a text.
   * @param {string} name @param {number} limit in milliseconds
   * @param {() => Promise<unknown>} action @param {string} selector @param {string} text
   */
  const measure = async (name, limit, action, selector, text) => {
    const start = performance.now();
    await action();
    await page.waitForFunction(
      ([selector, text]) =>
        [...document.querySelectorAll(selector)].some((it) => it.textContent?.includes(text)),
      [selector, text],
    );
    const elapsed = Math.round(performance.now() - start);
    t.diagnostic(`${name}: ${elapsed} ms`);
    assert.ok(elapsed < limit, `${name} took ${elapsed} ms`);
  };
  const [label, total] = [middle.slice("flat/".length), KEYS.toLocaleString("en-US")];
  await measure(
    "open the folder",
    2000,
    () => go(page, "keys?prefix=flat/"),
    ".tree-row",
    "000001",
  );
  await measure(
    "open a key in its middle",
    2000,
    () => go(page, `keys?key=${middle}`),
    "[aria-selected=true]",
    label,
  );
  await measure(
    "see a new key",
    3000,
    () => cluster.put(`${middle}a`, "x"),
    ".tree-row",
    `${label}a`,
  );
  assert.ok((await page.locator("*").count()) < 1000);
  await cluster.delete(`${middle}a`);
  await measure(
    "search all keys",
    10_000,
    () => go(page, `keys?q=${last}`),
    ".results p",
    `1 match in ${total} keys`,
  );
  await measure(
    "measure their space",
    10_000,
    () => go(page, "space?prefix=flat/"),
    ".stat strong",
    total,
  );
  await measure("look for locks", 10_000, () => go(page, "leases"), ".empty", "No locks are held");
});
