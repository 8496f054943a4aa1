import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import {
  alter,
  confirm,
  go,
  memberRow,
  openConsole,
  press,
  see,
  seeNo,
} from "./support/browser.js";
import { BINARY, Cluster, freePorts, until } from "./support/cluster.js";

test("death of the leader that served the page shows within a second, and edits continue", async (t) => {
  const cluster = await Cluster.start(t, 3);
  await cluster.put("greeting", "hello");
  const leader = await cluster.leader();
  const page = await openConsole(t, leader.url);
  await see(memberRow(page, leader.name), ".badge", "Leader");
  await see(page, ".chart footer", /m1.*m2.*m3/);

  const start = performance.now();
  await leader.kill();
  await page.waitForFunction(() => document.querySelector("td .badge.bad")?.textContent === "Down");
  const elapsed = Math.round(performance.now() - start);
  t.diagnostic(`the death was visible after ${elapsed} ms`);
  assert.ok(elapsed < 1000, `${elapsed} ms`);
  await see(memberRow(page, (await cluster.leader()).name), ".badge", "Leader");
  await see(page, ".health", "1 of 3 down");
  await see(page, "td", "this member became the leader");

  await go(page, "keys?key=greeting");
  await press(page, "Edit");
  await page.getByLabel("Value").fill("still here");
  await press(page, "Review");
  await confirm(page, "Save");
  assert.equal(await cluster.get("greeting"), "still here");

  leader.start();
  await go(page, "cluster");
  await see(memberRow(page, leader.name), "td", "Up to date");
  await see(page, ".health", "Healthy");
});

test("paused member is shown as down, and reads move to another", async (t) => {
  const cluster = await Cluster.start(t, 3);
  await cluster.put("greeting", "hello");
  const [own] = cluster.members;
  const page = await openConsole(t, own.url);
  await see(page, ".chart footer", /m1.*m2.*m3/);
  own.process?.kill("SIGSTOP");
  await go(page, "keys?key=greeting");
  await see(page, "pre", "hello");
  await see(page, ".health", "1 of 3 down");
});

test("lost quorum and lost connection are reported, and the page recovers", async (t) => {
  const cluster = await Cluster.start(t, 3);
  const [first, ...others] = cluster.members;
  const page = await openConsole(t, first.url);
  await see(page, ".health", "Healthy");
  for (const member of others) await member.kill();
  await see(page, ".outage", "no leader");
  await page.reload();
  await see(memberRow(page, "m2"), ".badge", "Down");
  await first.kill();
  await see(page, ".outage", "No member responds");
  for (const member of cluster.members) member.start();
  await see(page, ".health", "Healthy");
  await seeNo(page, ".outage .notice", "");
});

test("members that the browser cannot reach have charts and load", async (t) => {
  const cluster = await Cluster.start(t, 3);
  const [closed] = await freePorts(1);
  await cluster.readvertise(cluster.members[2], `http://127.0.0.1:${closed}`);
  const page = await openConsole(t, cluster.members[0].url);
  await see(page, ".chart footer", /m1.*m2.*m3/);
  await see(memberRow(page, "m3"), "td", "Up to date");
  await see(page, ".health", "Healthy");
  await go(page, "load");
  await see(page, "main small", "3 of 3 members");
});

test("total that lacks a running member is a gap, and the page says why", async (t) => {
  const cluster = await Cluster.start(t, 3);
  const page = await openConsole(t, cluster.members[0].url);
  await see(page, ".chart footer", /All\s*\d/);
  await alter(page, "status/gather", (json) => json.members.pop());
  await see(page, ".chart footer", /All\s*–/);
  await see(page, ".card footer", "No data from 1 running member");
  await see(page, ".stat", "0 or more");
});

test("catch-up of a member shows its progress", async (t) => {
  const cluster = await Cluster.start(t, 1);
  const page = await openConsole(t, cluster.members[0].url);
  const id = (await cluster.call("maintenance/status", {})).header.member_id;
  // A real catch-up on loopback ends too soon to be seen, so this test supplies the lag.
  let entries = 8000;
  await page.route("**/members/status*", (route) => {
    const lag = { entries: String(entries), milliseconds: "90000" };
    return route.fulfill({ json: { members: [{ id, state: "VOTER", lag }] } });
  });
  await see(page, "td", "8,000 entries behind, about 1 min 30 s");
  entries = 2000;
  await see(page, "td", "2,000 entries behind");
  assert.equal(await page.locator("td .meter i").evaluate((bar) => bar.style.width), "75%");
});

test("alarm, quota, backup and certificate expiry are shown", async (t) => {
  const cluster = await Cluster.start(t, 1, [
    "--quota-backend-bytes=2000000",
    "--backup-url=file://DIRECTORY/archive",
    "--backup-unencrypted",
  ]);
  const [member] = cluster.members;
  const page = await openConsole(t, member.url);
  await cluster.put("first", "x");
  await see(page, ".stat", /Backup\s*Up to date/);

  execFileSync(BINARY, ["cert", "--member", "m1=127.0.0.1"], {
    cwd: cluster.directory,
    stdio: "ignore",
  });
  const files = `${cluster.directory}/raft-kv-certs/member-m1`;
  const secure = `https://127.0.0.1:${await freePorts(1)}`;
  await member.kill();
  member.flags.push(
    `--listen-client-urls=${member.url},${secure}`,
    `--cert-file=${files}.crt`,
    `--key-file=${files}.key`,
  );
  member.start();
  await see(page, ".stat", /Certificates.* days left--cert-file of m1/);

  // Live keys beyond nine tenths of the quota keep the alarm active.
  let keys = 0;
  const isRefused = () =>
    cluster.put(`large/${keys++}`, "x".repeat(320_000)).then(
      () => false,
      (error) => /space exceeded/.test(error),
    );
  await until("the store is full", isRefused);
  await see(page, ".notice", "m1 has the alarm NOSPACE");
  await see(page, ".health", "Alarm NOSPACE");
  await see(page, ".chart header", "Disk quota 1.91 MiB");
  await see(page, ".stat", /Disk: .* of 1.91 MiB.*Memory: /);
});

test("theme and pages can be chosen by keyboard, and the theme survives a reload", async (t) => {
  const cluster = await Cluster.start(t);
  const page = await openConsole(t, cluster.members[0].url, "nowhere");
  await see(page, ".empty", "No such page");
  for (const [key, title] of ["Cluster", "Keys", "Space", "Load", "Leases", "Users"].entries()) {
    await page.keyboard.press(String(key + 1));
    await see(page, "h1", title);
  }
  await page.keyboard.press("?");
  await see(page, "dialog", "Keyboard shortcuts");
  await confirm(page, "Close");
  await page.keyboard.press("/");
  await page.locator("search input:focus").waitFor();

  const background = () =>
    page.evaluate(() => getComputedStyle(document.documentElement).backgroundColor);
  const light = await background();
  await page.getByLabel("Switch theme").press("Enter");
  await page.reload();
  await see(page, ".empty", "The store is empty");
  assert.notEqual(await background(), light);
});
