// A cluster that follows another, relays to it, or is fenced.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { confirm, go, logIn, openConsole, press, see, seeNo } from "./support/browser.js";
import { BINARY, Cluster, until } from "./support/cluster.js";

/**
 * Starts a cluster that follows `source`, and waits for its first copy.
 * @param {import("node:test").TestContext} t @param {Cluster} source @param {string[]} flags
 */
async function follower(t, source, size = 1, flags = []) {
  const cluster = await Cluster.start(t, size, [`--follow=${source.members[0].url}`, ...flags]);
  await until("the first copy is complete", async () => {
    const page = await fetch(`${cluster.members[0].url}/metrics`);
    return (await page.text()).includes('raftkv_follow_state{state="following"} 1');
  });
  return cluster;
}

/** @param {Cluster} cluster @param {string[]} args */
const follow = (cluster, ...args) =>
  execFileSync(BINARY, [`--endpoints=${cluster.members[0].url}`, "follow", ...args], {
    stdio: "pipe",
  });

test("standby shows its state and a lost source, and a promotion moves the card to the old primary", async (t) => {
  const primary = await Cluster.start(t);
  const revision = await primary.put("first", "x");
  const standby = await follower(t, primary);
  const page = await openConsole(t, standby.members[0].url);
  follow(standby, "verify");
  const copied = `CopiedRevision ${revision}Last verifiedRevision ${revision}`;
  await see(page, ".facts", new RegExp(`StateFollowingSource\\w+LagUnder 1 s${copied}RelayOff`));
  await seeNo(page, ".notice", "Obstacle");

  await primary.members[0].kill();
  await see(page, ".card .notice.bad", /Obstacle.*a call at the source failed/);
  await see(page, ".facts", /Lag\d+ s/);
  primary.members[0].start();
  await seeNo(page, ".notice", "Obstacle");

  follow(standby, "promote", "--yes");
  await seeNo(page, ".card h2", "Following");
  await page.goto(`${primary.members[0].url}/ui/`);
  await see(page, ".facts", /StateFollowing.*RelayOn/);

  follow(standby, "fence", "--yes");
  await page.goto(`${standby.members[0].url}/ui/`);
  await see(page, ".card", /StateFenced.*serves only snapshots and followers/);
});

test("obstacle stays text on a narrow screen, and an error replaces a stale state", async (t) => {
  const cluster = await Cluster.start(t);
  const page = await openConsole(t, cluster.members[0].url);
  await page.setViewportSize({ width: 375, height: 800 });
  await page.waitForResponse("**/follow/status*");
  await seeNo(page, ".card h2", "Following");

  const markup = '<img src="x" onerror="alert(1)">';
  const json = { state: "BROKEN", obstacles: [`key ${markup}\u202e${"x".repeat(200)} differs`] };
  await page.route("**/follow/status*", (route) => route.fulfill({ json }));
  await see(page, ".facts", /StateBrokenSourceNot reached yetLagUnknown.*Last verifiedNot yet/);
  await see(page, ".card .notice", markup);
  assert.equal(await page.locator(".notice img").count(), 0);
  assert.equal(await page.locator(".notice .escape").count(), 1);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));

  const failed = { status: 500, json: { code: 13, message: "it failed" } };
  await page.route("**/follow/status*", (route) => route.fulfill(failed));
  await see(page, ".card .notice", "Cannot read the state of following: it failed");
  await seeNo(page, ".facts", "Broken");
});

test("relaying cluster is not taken for another one, and only administrators see its state", async (t) => {
  const source = await Cluster.start(t);
  await source.put("app/who", "source");
  await source.addUser("reader", [["READ", "app/", "app0"]]);
  await source.enableAuth();
  const password = `${source.directory}/password`;
  writeFileSync(password, "secret");
  const login = ["--follow-user=root", `--follow-password-file=${password}`];
  const relay = await follower(t, source, 3, ["--follow-relay", ...login]);
  const page = await openConsole(t, relay.members[0].url);
  await logIn(page, "reader");
  await see(page, ".card", "Only administrators see the members' logs");
  await seeNo(page, ".card h2", "Following");

  await press(page, "Log out");
  await logIn(page, "root");
  await see(page, ".facts", /StateFollowing.*RelayOn/);
  await page.reload();
  await see(page, ".facts", /StateFollowing.*RelayOn/);
  await see(page, ".chart footer", /m1.*m2.*m3/);

  await relay.members[0].kill();
  await see(page, ".health", "1 of 3 down");
  await go(page, "keys?key=app/who");
  await see(page, "pre", "source");
  await press(page, "Delete");
  await confirm(page, "Delete 1 key");
  assert.equal(await source.get("app/who"), undefined);
});
