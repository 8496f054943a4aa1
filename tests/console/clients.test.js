// The pages for load and leases lead to the connection of a client, and can stop it.

import assert from "node:assert/strict";
import { once } from "node:events";
import { Agent, request } from "node:http";
import { test } from "node:test";
import { alter, confirm, go, logIn, openConsole, press, see, seeNo } from "./support/browser.js";
import { Cluster, until } from "./support/cluster.js";

/** @import { Member } from "./support/cluster.js" */
/** @import { Page } from "playwright-core" */

const MARKUP = "<img src=x onerror=alert(1)>";

/**
 * Returns a client with one connection of its own to a member.
 * @param {import("node:test").TestContext} t @param {Member} member @param {string} userAgent
 * @param {string} [user] logs in as this user
 */
async function connect(t, member, userAgent, user) {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  t.after(() => agent.destroy());
  /** @type {Record<string, string>} */
  const headers = { "User-Agent": userAgent };
  const client = {
    address: "",
    isClosed: false,
    /** Resolves when the response begins. @param {string} path @param {object} body */
    async open(path, body) {
      const call = request(`${member.url}/v3/${path}`, { method: "POST", agent, headers });
      /** @type {import("node:http").IncomingMessage} */
      const response = (await once(call.end(Buffer.from(JSON.stringify(body))), "response"))[0];
      assert.equal(response.statusCode, 200, path);
      if (!client.address)
        response.socket.on("close", () => Object.assign(client, { isClosed: true }));
      client.address = `127.0.0.1:${response.socket.localPort}`;
      return response;
    },
    /** @param {string} path @param {object} body */
    async call(path, body) {
      return JSON.parse((await (await client.open(path, body)).toArray()).join(""));
    },
    /** @param {string} key @param {string} end */
    async watch(key, end) {
      const create_request = { key: btoa(key), range_end: btoa(end) };
      (await client.open("watch", { create_request })).on("error", () => {}).resume();
    },
    /** @returns {Promise<string>} */
    lease: async () => (await client.call("lease/grant", { TTL: 600 })).ID,
    close: () => agent.destroy(),
  };
  const login = { name: user, password: "secret" };
  if (user) headers.Authorization = (await client.call("auth/authenticate", login)).token;
  return client;
}

/** Starts a cluster with the users anna and ben. @param {import("node:test").TestContext} t */
async function startWithUsers(t, size = 1) {
  const cluster = await Cluster.start(t, size);
  await cluster.addUser("anna", [["READWRITE", "a/", "a0"]]);
  await cluster.addUser("ben", [["READWRITE", "b/", "b0"]]);
  await cluster.enableAuth();
  return cluster;
}

/** Triples the TTLs in responses, so that leases seem past half of theirs. @param {Page} page */
async function ageLeases(page) {
  await alter(page, "clients/leases", (json) => {
    for (const lease of json.leases ?? []) lease.ttl *= 3;
  });
  await alter(page, "lease/timetolive", (json) => {
    json.grantedTTL *= 3;
  });
}

/** @param {Page} page @param {string} text */
const row = (page, text) => page.locator("tr", { hasText: text }).first();

/** @param {string} id */
const hex = (id) => BigInt(id).toString(16);

test("connections of all members are filtered, and one is closed after a confirmation", async (t) => {
  const cluster = await startWithUsers(t, 3);
  const anna = await connect(t, cluster.members[1], `${MARKUP}\xff`, "anna");
  const ben = await connect(t, cluster.members[2], "billing/2", "ben");
  const lease = await ben.lease();
  await Promise.all([anna.watch("a/", "a0"), ben.watch("b/key", "")]);
  const page = await openConsole(t, cluster.members[0].url, "load");
  await logIn(page, "root");
  await press(page, "Connections");
  await see(row(page, anna.address), "td", `${MARKUP}\\xff`);
  await see(row(page, anna.address), "td", /^m2$/);
  for (const [label, text] of [
    ["User", "ben"],
    ["Key prefix", "b/"],
    ["Lease ID", hex(lease).padStart(16, "0")],
    ["Address or IP", ben.address],
  ]) {
    await page.getByLabel(label, { exact: true }).fill(text);
    await see(page, ".card header", /Connections\s*1 connection$/);
    await see(page, "tr", "billing/2");
    await page.getByLabel(label, { exact: true }).fill("");
    await see(page, "tr", anna.address);
  }
  await page.getByLabel("Lease ID").fill("no id");
  await see(page, ".notice", "at most 16 hexadecimal digits");
  await page.getByLabel("Lease ID").fill("");
  await page.getByRole("link", { name: anna.address }).click();
  await see(page, "td", "1 watcher of a/…");

  await press(page, "Pause");
  await press(page, "Close");
  await see(page, "dialog", /user anna to m2 has 1 watcher/);
  await see(page, "dialog", `${MARKUP}\\xff`);
  assert.equal(await page.locator("main img, dialog img").count(), 0);
  assert.equal(anna.isClosed, false);
  await confirm(page, "Close the connection");
  await until("the connection has ended", () => anna.isClosed);
  await see(page, ".empty", "No connection matches");
  assert.equal(ben.isClosed, false);

  const leader = await cluster.leader();
  const follower = cluster.members.slice(1).find((it) => it !== leader);
  await follower?.kill();
  await press(page, "Resume");
  await see(page, ".notice", `The clients of member ${follower?.name} are missing`);
});

test("holder and waiter of a lock lead to their connections, also on a phone", async (t) => {
  const cluster = await startWithUsers(t);
  const [member] = cluster.members;
  const holder = await connect(t, member, MARKUP, "anna");
  const waiter = await connect(t, member, "worker/2", "anna");
  const [lease, name] = [await holder.lease(), btoa("a/job")];
  await holder.call("lock/lock", { name, lease });
  await holder.call("lease/keepalive", { ID: lease });
  waiter.call("lock/lock", { name, lease: await waiter.lease() }).catch(() => {});
  const page = await openConsole(t, member.url, "leases");
  await logIn(page, "root");
  await see(row(page, "Holder"), "td", new RegExp(`anna ${holder.address}<img.*Renewed .* at m1`));
  await see(row(page, "Waiter 1"), "td.optional", /worker\/2\s*Granted/);
  assert.equal(await page.locator("main img").count(), 0);

  await page.setViewportSize({ width: 375, height: 700 });
  await row(page, "Waiter 1").getByRole("link", { name: waiter.address }).click();
  await see(page, "td", /Waits for .* in Lock a\/job/);
  await go(page, `load?view=connections&address=${holder.address}`);
  await page.getByRole("link", { name: hex(lease) }).click();
  await see(page, ".card header", /Leases\s*1 lease$/);
  const overflows = () =>
    [...document.querySelectorAll(".table")].some((it) => it.scrollWidth > it.clientWidth);
  await page.getByRole("link", { name: holder.address }).last().waitFor();
  assert.equal(await page.evaluate(overflows), false);
});

test("revocation of leaked leases spares used, renewed and other users' leases", async (t) => {
  const cluster = await startWithUsers(t);
  const [member] = cluster.members;
  const [anna, ben] = [await connect(t, member, "a", "anna"), await connect(t, member, "b", "ben")];
  const kept = [await ben.lease(), await anna.lease(), await anna.lease(), await anna.lease()];
  const [, withKey, renewed, usedLater] = kept;
  await cluster.put("a/key", "x", withKey);
  await anna.call("lease/keepalive", { ID: renewed });
  for (let count = 0; count < 30; count++) await anna.lease();
  anna.close();
  kept.push(await (await connect(t, member, "a", "anna")).lease());
  const page = await openConsole(t, member.url, "leases");
  await logIn(page, "root");
  await ageLeases(page);
  await see(page, "tr", /^anna34310Revoke leaked$/);
  const button = page.locator("tr", { hasText: /^anna/ }).getByRole("button");

  await alter(page, "clients/leases", (json) => {
    json.missing = [{ member: "m9", error: "no response" }];
  });
  await button.click();
  await see(page, "dialog", /member m9 are missing.*none counts as leaked/);
  await confirm(page, "Close");
  await ageLeases(page);

  await button.click();
  await see(page, "dialog h2", "Revoke 31 leaked leases?");
  await cluster.put("a/later", "x", usedLater);
  await press(page, "Revoke 31 leaked leases");
  await see(page, "dialog", /Revoked 30 of 31 leases.*were kept/);
  await confirm(page, "Close");
  const { leases } = await cluster.call("lease/leases", {});
  assert.deepEqual(leases.map((/** @type {any} */ it) => it.ID).sort(), kept.sort());
  await page.getByRole("link", { name: "anna", exact: true }).click();
  await see(page, ".card header", /Leases\s*4 leases$/);
});

test("lease without a known last use counts as unknown, not as leaked", async (t) => {
  const cluster = await startWithUsers(t);
  const [member] = cluster.members;
  await (await connect(t, member, "a", "anna")).lease();
  const page = await openConsole(t, member.url, "load");
  await logIn(page, "root");
  await alter(page, "clients/leases", (json) => {
    Object.assign(json.leases[0], { last_use: undefined, remaining: 100 });
  });
  await go(page, "leases");
  await see(page, "tr", /^anna101$/);
});

test("lease of a closed connection counts as leaked only after half of its TTL", async (t) => {
  const cluster = await startWithUsers(t);
  const [member] = cluster.members;
  const anna = await connect(t, member, "a", "anna");
  for (let count = 0; count < 3; count++) await anna.lease();
  const page = await openConsole(t, member.url, "load");
  await logIn(page, "root");
  await alter(page, "clients/leases", (json) => {
    for (const [at, remaining] of [590, 300, 299].entries()) {
      json.leases[at].remaining = remaining;
      json.leases[at].last_use.is_open = false;
    }
  });
  await go(page, "leases");
  await see(page, "tr", /^anna310Revoke leaked$/);
});

test("restricted user sees only its own connections and leases", async (t) => {
  const cluster = await startWithUsers(t);
  const [member] = cluster.members;
  const anna = await connect(t, member, "own-agent", "anna");
  const ben = await connect(t, member, "other-agent", "ben");
  await cluster.put("b/key", "x", await ben.lease());
  await anna.lease();
  const page = await openConsole(t, member.url, "load");
  await logIn(page, "anna");
  for (const route of ["load", "leases"]) {
    await go(page, route);
    await see(page, `.page-${route} tr`, "own-agent");
    assert.doesNotMatch(await page.locator("main").innerText(), /other-agent|\bben\b|denied/);
  }
  anna.close();
  await ageLeases(page);
  await press(page, "Revoke leaked");
  await confirm(page, "Revoke 1 leaked lease");
  await seeNo(page, "tr", "own-agent");
});

test("totals list the largest holders beside many busy prefixes", async (t) => {
  const cluster = await Cluster.start(t);
  const page = await openConsole(t, cluster.members[0].url, "load");
  const busy = Array.from({ length: 30 }, (_, at) => ({ name: btoa(`busy${at}/`), requests: 99 }));
  await alter(page, "status/activity", ({ members: [{ top }] }) => {
    const quiet = [
      { name: btoa("watched/"), watchers: 5000 },
      { name: btoa("uploads/"), requests: 1, received_bytes: 1 << 20 },
    ];
    if (top) top.prefixes = [...busy, ...quiet];
  });
  for (const name of ["watched/", "uploads/", "All others"]) await see(page, "td", name);
});

test("totals mark a user that its rate delays, and lead to its connections", async (t) => {
  const cluster = await startWithUsers(t);
  await cluster.call("raftkv/sharing/rates/set", { rates: { user: "anna", requests: 2 } });
  const anna = await connect(t, cluster.members[0], "eager/1", "anna");
  const page = await openConsole(t, cluster.members[0].url, "load");
  await logIn(page, "root");
  await until("the delay is shown", async () => {
    await anna.call("kv/range", { key: btoa("a/key") });
    return page.locator("tr", { hasText: /anna\s*Delayed by its rate/ }).isVisible();
  });
  await page.getByRole("link", { name: "anna" }).click();
  await see(page, "tr", "eager/1");
});
