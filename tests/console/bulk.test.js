// Actions on many keys: import, restore of a folder, and compaction.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { confirm, go, logIn, openConsole, press, see, seeNo } from "./support/browser.js";
import { BINARY, Cluster, numbered } from "./support/cluster.js";

/** @param {import("playwright-core").Page} page @param {Buffer | string} contents */
async function review(page, contents) {
  await press(page, "Import");
  const file = { name: "keys.json", mimeType: "application/json", buffer: Buffer.from(contents) };
  await page.getByLabel("File").setInputFiles(file);
  await press(page, "Review");
}

/** @param {string[]} keys */
const fileOf = (keys, value = "file") =>
  JSON.stringify({ kvs: keys.map((key) => ({ key: btoa(key), value: btoa(value) })) });

/** @param {Cluster} cluster @param {string} words */
const cli = (cluster, words) =>
  execFileSync(BINARY, [`--endpoints=${cluster.members[0].url}`, ...words.split(" ")], {
    encoding: "utf8",
    stdio: "pipe",
  });

test("import reads both formats, and overwrites or drops a lease only on request", async (t) => {
  const cluster = await Cluster.start(t, 1, ["--max-txn-ops=50"]);
  await cluster.putAll([...numbered("app/", 200), "app/\xff"], "\0\xfe", 50);
  await cluster.put("app/leased", "x", await cluster.lease(600));
  const page = await openConsole(t, cluster.members[0].url, "keys?prefix=app/");
  await press(page, "Export");
  const [download] = await Promise.all([page.waitForEvent("download"), confirm(page, "Download")]);
  const exported = await readFile(await download.path(), "utf8");
  assert.equal(exported, cli(cluster, "export app/"));
  const utf16 = Buffer.from(`\ufeff${cli(cluster, "get --prefix app/ -w json")}\r\n`, "utf16le");
  const before = cli(cluster, "get --prefix app/ --hex");
  cli(cluster, "del --prefix app/");
  await cluster.put("app/000001", "newer");

  await review(page, exported);
  await see(page, "dialog", "Create 200 missing keys");
  await page.locator("summary", { hasText: "app/000001" }).click();
  await see(page, "dialog del", "newer");
  await confirm(page, "Import");
  assert.deepEqual(
    [await cluster.get("app/000001"), await cluster.get("app/leased")],
    ["newer", undefined],
  );
  await review(page, utf16);
  await page.getByLabel("Overwrite 1 key").check();
  await page.getByLabel("1 key that had a lease").check();
  await confirm(page, "Import");
  assert.equal(cli(cluster, "get --prefix app/ --hex"), before);
  await review(page, utf16.swap16());
  await see(page, "dialog", /Nothing to write.*202 keys unchanged/);
});

test("import of an invalid, forbidden or oversized file changes nothing", async (t) => {
  const cluster = await Cluster.start(t, 1, ["--quota-backend-bytes=1000000"]);
  await cluster.addUser("anna", [["READWRITE", "a", "c"]]);
  await cluster.enableAuth();
  const page = await openConsole(t, cluster.members[0].url, "keys");
  await logIn(page, "anna");
  for (const [rest, message] of /** @type {const} */ ([
    ['{"key":"config"}]}', /line 3, column 8: "key" is not a string in base64/],
    ['{"key":"Yg==","vaule":""}]}', /line 3.*unknown field "vaule"/],
    ['{"key":"Yg==","key":"Yg=="}]}', /line 3.*appears twice/],
    ['{"key":"YQ=="}]}', /line 3.*also at line 2/],
    ['{"key":"Yg==","value":"6379"}]}', /line 3.*would become binary/],
    ["{}]}", /line 3.*missing or empty/],
    ["]}", /line 3.*expected a value/],
    ['{"key":"Yg=="}', /line 3.*ends too early/],
    ['{"key":"eg=="}]}', /may not change the key z/],
  ])) {
    await review(page, `\ufeff{"kvs":[\r\n{"key":"YQ=="},\r\n${rest}`);
    await see(page, "dialog .notice", message);
    await confirm(page, "Cancel");
  }
  await review(page, Buffer.from('{"kvs":[],"header":"caf\xe9"}', "latin1"));
  await see(page, "dialog .notice", "the text is not UTF-8");
  await confirm(page, "Cancel");
  await review(page, fileOf(["a", "b"], "x".repeat(600_000)));
  await press(page.locator("dialog"), "Import");
  await see(page, "dialog .notice", "of the quota are free");
  assert.equal(await cluster.get("a"), undefined);
});

test("import into a store that is full of history waits until the leader makes space", async (t) => {
  const cluster = await Cluster.start(t, 1, ["--quota-backend-bytes=8MiB"]);
  for (let version = 0; version < 70; version++) await cluster.put("busy", "x".repeat(100_000));
  const page = await openConsole(t, cluster.members[0].url);
  await see(page, ".stat", /Disk: 8\d.*% of 8 MiB.*without history/);
  await seeNo(page, ".stat.warn, .stat.bad", "Store size");

  await go(page, "keys");
  await review(page, fileOf(numbered("k", 30), "x".repeat(100_000)));
  // The history may be old enough already, so that the member itself would refuse nothing.
  const json = { code: 8, message: "etcdserver: mvcc: database space exceeded" };
  await see(page, "dialog", "Create 30 missing keys");
  await page.route("**/kv/txn*", (route) => route.fulfill({ status: 429, json }), { times: 4 });
  await press(page.locator("dialog"), "Import");
  await see(page, "dialog", "waiting for space");
  await page.locator("dialog").waitFor({ state: "detached", timeout: 60_000 });
  assert.equal((await cluster.get("k000029"))?.length, 100_000);
});

test("import reports a concurrent write, a cancellation and a failure, and can resume", async (t) => {
  const cluster = await Cluster.start(t);
  const file = fileOf(numbered("k", 300));
  const page = await openConsole(t, cluster.members[0].url, "keys");
  await review(page, file);
  await see(page, "dialog", "Create 300 missing keys");
  await cluster.put("k000005", "theirs");
  await page.route("**/kv/txn*", (route) => confirm(page, "Cancel").then(() => route.continue()), {
    times: 1,
  });
  await press(page.locator("dialog"), "Import");
  await see(page, "dialog", /Imported 126 of 300 keys.*cancelled.*skipped.*k000005/);
  await confirm(page, "Close");

  await review(page, file);
  await see(page, "dialog", "Create 173 missing keys");
  await page.route("**/kv/txn*", (route) => route.abort(), { times: 1 });
  await press(page.locator("dialog"), "Import");
  await see(page, "dialog", /Imported 0 of 173 keys.*may have been applied/);
  await confirm(page, "Close");
  await review(page, file);
  await confirm(page, "Import");
  assert.deepEqual(
    [await cluster.get("k000005"), await cluster.get("k000299")],
    ["theirs", "file"],
  );
});

test("restore of a folder keeps newer keys and live leases, and skips expired ones", async (t) => {
  const cluster = await Cluster.start(t);
  const [live, ended] = [await cluster.lease(600), await cluster.lease(600)];
  await cluster.putAll([...numbered("app/", 200), "app0"], "old");
  await cluster.put("app/live", "old", live);
  const revision = await cluster.put("app/ended", "old", ended);
  await cluster.call("lease/revoke", { ID: ended });
  cli(cluster, "del --prefix app");
  await cluster.putAll(["app/000000", "app/new"], "new");
  const page = await openConsole(t, cluster.members[0].url, `keys?prefix=app/&rev=${revision}`);
  await press(page, "Restore");
  await press(page, "Review");
  await see(page, "dialog", /199 missing keys.*Overwrite 1 key.*1 key that had a lease/);
  await page.getByLabel("1 key with a lease that still exists").check();
  await confirm(page, "Restore");
  const keys = ["app/000199", "app/000000", "app/new", "app/ended", "app0"];
  const values = await Promise.all(keys.map((key) => cluster.get(key)));
  assert.deepEqual(values, ["old", "new", "new", undefined, undefined]);
  assert.equal((await cluster.call("kv/range", { key: btoa("app/live") })).kvs[0].lease, live);
});

test("compaction discards only the confirmed history, and the page measures again", async (t) => {
  const cluster = await Cluster.start(t);
  for (let version = 0; version < 9; version++) await cluster.put("hot", `v${version}`);
  const page = await openConsole(t, cluster.members[0].url, "space");
  await press(page, "Compact");
  await press(page, "Review");
  await see(page, "dialog .notice", /no (older )?history/i);
  await page.getByLabel("oldest revision").fill("99");
  await press(page, "Review");
  await see(page, "dialog .notice", "newest revision is 10");
  await page.getByLabel("oldest revision").fill("5");
  await press(page, "Review");
  await see(page, "dialog", /Discard 4 revisions.*cannot be undone/);
  await confirm(page, "Compact");
  await cluster.call("kv/range", { key: btoa("hot"), revision: 5 });
  await assert.rejects(cluster.call("kv/range", { key: btoa("hot"), revision: 4 }), /compacted/);

  await press(page, "Compact");
  await page.getByLabel("History to keep").selectOption("None");
  await press(page, "Review");
  await confirm(page, "Compact");
  await see(page, ".stat", /History0 B/);
  assert.equal(await cluster.get("hot"), "v8");
});

test("restore of a folder brings back a released lock only on request", async (t) => {
  const cluster = await Cluster.start(t);
  const lease = await cluster.lease(600);
  await cluster.put("app/config", "old");
  const { key, header } = await cluster.call("lock/lock", { name: btoa("app/lock"), lease });
  await cluster.call("lock/unlock", { key });
  await cluster.delete("app/config");
  const route = `keys?prefix=app/&rev=${header.revision}`;
  const page = await openConsole(t, cluster.members[0].url, route);
  await press(page, "Restore");
  await press(page, "Review");
  await see(page, "dialog", "Review the changes");
  await confirm(page, "Restore");
  assert.equal(await cluster.get("app/config"), "old");
  assert.equal(await cluster.get(atob(key)), undefined);
});

test("preview says that an overwritten key still expires with its lease", async (t) => {
  const cluster = await Cluster.start(t);
  await cluster.put("a", "now", await cluster.lease(600));
  await cluster.put("b", "now");
  const page = await openConsole(t, cluster.members[0].url, "keys");
  await review(page, fileOf(["a", "b"]));
  await see(page, ".choice", /Overwrite 2 keys.*1 key will still expire/);
});

test("import names a key that is too large, and writes the keys after it", async (t) => {
  const cluster = await Cluster.start(t, 1, ["--max-request-bytes=10000"]);
  const values = { a: "x", big: "x".repeat(20_000), huge: "x".repeat(5e6), z: "x" };
  const kvs = Object.entries(values).map(([key, it]) => ({ key: btoa(key), value: btoa(it) }));
  const page = await openConsole(t, cluster.members[0].url, "keys");
  await review(page, JSON.stringify({ kvs }));
  await press(page.locator("dialog"), "Import");
  await see(page, "dialog", /Imported 2 of 4 keys.*--max-request-bytes.*big.*huge/);
  assert.equal(await cluster.get("z"), "x");
});

test("import accepts an export whose base64 looks typed, and warns only if it was edited", async (t) => {
  const cluster = await Cluster.start(t);
  await cluster.put("app/a", "\0\0\xff");
  const page = await openConsole(t, cluster.members[0].url, "keys?prefix=app/");
  await press(page, "Export");
  const [download] = await Promise.all([page.waitForEvent("download"), confirm(page, "Download")]);
  const file = await readFile(await download.path(), "utf8");
  await cluster.delete("app/a");
  await review(page, file);
  await see(page, "dialog", "Create 1 missing key");
  assert.equal(await page.locator("dialog .notice").count(), 0);
  await confirm(page, "Import");
  assert.equal(await cluster.get("app/a"), "\0\0\xff");
  await review(page, file.replace(btoa("\0\0\xff"), "6379"));
  await see(page, "dialog .notice", "app/a will be binary");
});

test("import accepts a readable export, also with keys that are named like fields", async (t) => {
  const cluster = await Cluster.start(t);
  await cluster.putAll(["header", "kvs", "key", "code", "message", "caf\xc3\xa9"], "6379 \xc3\xa9");
  await cluster.put("binary", "\0\0\xff");
  await cluster.put("leased", "", await cluster.lease(600));
  // The last argument is the empty prefix.
  const file = cli(cluster, "export --readable ");
  const before = cli(cluster, "get --from-key a --hex");
  cli(cluster, "del --from-key a");
  const page = await openConsole(t, cluster.members[0].url, "keys");
  for (const [text, message] of /** @type {const} */ ([
    ['{"code":16,"message":"invalid auth token"}', /unknown field "code"/],
    ['{"a":{"txet":"x"}}', /unknown field "txet"/],
    ['{"a":[1]}', /column 6: expected a value as text/],
  ])) {
    await review(page, text);
    await see(page, "dialog .notice", message);
    await confirm(page, "Cancel");
  }
  await review(page, file);
  await page.getByLabel("1 key that had a lease").check();
  await confirm(page, "Import");
  assert.equal(cli(cluster, "get --from-key a --hex"), before);
});
