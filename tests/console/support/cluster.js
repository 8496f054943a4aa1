// Real members on loopback, and a client for arranging and checking their data.
// Keys and values are strings with one character for each byte.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, openSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";

export const BINARY = process.env.RAFT_KV_BINARY ?? "";

/**
 * Waits until `check` returns a true value without throwing, and returns that value.
 * @template T @param {string} what @param {() => Promise<T> | T} check
 */
export async function until(what, check) {
  let cause;
  for (const deadline = Date.now() + 30_000; Date.now() < deadline; await setTimeout(25)) {
    try {
      const result = await check();
      if (result) return result;
    } catch (error) {
      cause = error;
    }
  }
  throw new Error(`timed out waiting until ${what}`, { cause });
}

/** Returns ports that are free at this moment. @param {number} count */
export async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => /** @type {{ port: number }} */ (server.address()).port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}

/** Returns keys that end in six digits. @param {string} prefix @param {number} count */
export const numbered = (prefix, count) =>
  Array.from({ length: count }, (_, index) => prefix + String(index).padStart(6, "0"));

export class Member {
  /** @type {import("node:child_process").ChildProcess | undefined} */
  process;
  /** @type {string[]} */
  flags = [];

  /**
   * @param {string} name @param {string} directory @param {number} clientPort
   * @param {number} peerPort
   */
  constructor(name, directory, clientPort, peerPort) {
    this.name = name;
    this.directory = join(directory, name);
    this.url = `http://127.0.0.1:${clientPort}`;
    this.peerUrl = `http://127.0.0.1:${peerPort}`;
  }

  start() {
    const log = openSync(`${this.directory}.log`, "a");
    const own = [`--name=${this.name}`, `--data-dir=${this.directory}`];
    const clients = [`--listen-client-urls=${this.url}`, `--advertise-client-urls=${this.url}`];
    const peers = [
      `--listen-peer-urls=${this.peerUrl}`,
      `--initial-advertise-peer-urls=${this.peerUrl}`,
    ];
    this.process = spawn(BINARY, ["server", ...own, ...clients, ...peers, ...this.flags], {
      stdio: ["ignore", log, log],
    });
  }

  async kill() {
    if (this.process?.kill("SIGKILL")) await once(this.process, "exit");
    this.process = undefined;
  }
}

export class Cluster {
  directory = mkdtempSync(join(tmpdir(), "raft-kv-console-"));
  /** @type {Member[]} */
  members = [];
  token = "";

  /**
   * Starts a cluster that ends with the test.
   * @param {import("node:test").TestContext} test
   * @param {string[]} flags `DIRECTORY` stands for a temporary one
   */
  static async start(test, size = 1, flags = [], stem = "m") {
    const cluster = new Cluster();
    test.after(async () => {
      await Promise.all(cluster.members.map((member) => member.kill()));
      rmSync(cluster.directory, { recursive: true });
    });
    const ports = await freePorts(2 * size);
    for (let index = 0; index < size; index++) {
      cluster.members.push(
        new Member(stem + (index + 1), cluster.directory, ports[index], ports[size + index]),
      );
    }
    const initial = cluster.members.map(({ name, peerUrl }) => `${name}=${peerUrl}`);
    for (const member of cluster.members) {
      const own = flags.map((flag) => flag.replace("DIRECTORY", cluster.directory));
      member.flags = [`--initial-cluster=${initial}`, "--bcrypt-cost=4", ...own];
      member.start();
    }
    // A follower grants no lease, and may take its source's users at any moment.
    if (!flags.some((flag) => flag.startsWith("--follow="))) await cluster.#untilReady();
    return cluster;
  }

  async #untilReady() {
    for (const member of this.members) {
      await until(`${member.name} knows all client URLs`, async () => {
        const { members } = await this.call("cluster/member/list", {}, member);
        return members.every((/** @type {any} */ it) => it.clientURLs);
      });
    }
    // Leases need the feature level that the members agree on after their start.
    const { ID } = await until("leases work", () => this.call("lease/grant", { TTL: 60 }));
    await this.call("lease/revoke", { ID });
  }

  /**
   * Restarts a member with another advertised client URL.
   * @param {Member} member @param {string} url
   */
  async readvertise(member, url) {
    await member.kill();
    member.flags.push(`--advertise-client-urls=${url}`);
    member.start();
    await until("the URL is published", async () =>
      JSON.stringify(await this.call("cluster/member/list", {})).includes(url),
    );
  }

  /** Calls the gateway. @param {string} path @param {object} request @returns {Promise<any>} */
  async call(path, request, member = this.members.find((it) => it.process)) {
    const options = {
      method: "POST",
      body: JSON.stringify(request),
      headers: this.token ? { Authorization: this.token } : undefined,
    };
    const response = await fetch(`${member?.url}/v3/${path}`, options);
    if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
    return response.json();
  }

  /**
   * Returns the revision of the write.
   * @param {string} key @param {string} value @param {string} [lease]
   */
  async put(key, value, lease) {
    return Number(
      (await this.call("kv/put", { key: btoa(key), value: btoa(value), lease })).header.revision,
    );
  }

  /** @param {string[]} keys */
  async putAll(keys, value = "x", batch = 128) {
    for (let first = 0; first < keys.length; first += batch) {
      const success = keys
        .slice(first, first + batch)
        .map((key) => ({ request_put: { key: btoa(key), value: btoa(value) } }));
      await this.call("kv/txn", { success });
    }
  }

  /** @param {string} key */
  async get(key) {
    const { kvs } = await this.call("kv/range", { key: btoa(key) });
    return kvs && atob(kvs[0].value ?? "");
  }

  /** @param {string} key */
  delete(key) {
    return this.call("kv/deleterange", { key: btoa(key) });
  }

  /** Returns the id of a new lease. @param {number} seconds @returns {Promise<string>} */
  async lease(seconds) {
    return (await this.call("lease/grant", { TTL: seconds })).ID;
  }

  leader() {
    return until("a member leads", async () => {
      for (const member of this.members.filter((it) => it.process)) {
        const { header, leader } = await this.call("maintenance/status", {}, member);
        if (leader === header.member_id) return member;
      }
    }).then((member) => /** @type {Member} */ (member));
  }

  /**
   * Adds a user whose password is `secret`, with a role of the same name.
   * @param {string} name @param {[string, string, string][]} permissions type, key and range end
   */
  async addUser(name, permissions = []) {
    await this.call("auth/user/add", { name, password: "secret" });
    await this.call("auth/role/add", { name });
    for (const [permType, key, end] of permissions) {
      await this.call("auth/role/grant", {
        name,
        perm: { permType, key: btoa(key), range_end: btoa(end) },
      });
    }
    await this.call("auth/user/grant", { user: name, role: name });
  }

  async enableAuth() {
    await this.addUser("root");
    await this.call("auth/enable", {});
    this.token = (await this.call("auth/authenticate", { name: "root", password: "secret" })).token;
  }
}
