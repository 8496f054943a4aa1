// Takes the pictures in docs/images from `playground --demo`. It needs RAFT_KV_BINARY and pngquant.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { go, launch, newPage, see } from "./support/browser.js";
import { BINARY, until } from "./support/cluster.js";

const directory = mkdtempSync(join(tmpdir(), "raft-kv-console-"));
const playground = spawn(BINARY, ["playground", "--demo", "--data-dir", directory]);
const browser = await launch();
let output = "";
playground.stdout.on("data", (text) => {
  output += text;
});

/** @param {import("playwright-core").Page} page @param {string} name */
async function save(page, name) {
  const input = await page.screenshot();
  const small = execFileSync("pngquant", ["--nofs", "--strip", "128", "-"], { input });
  writeFileSync(new URL(`../../docs/images/${name}.png`, import.meta.url), small);
}

try {
  const address = await until(
    "the playground runs",
    () => /http:\S+\/ui\//.exec(output)?.[0] ?? "",
  );
  const { page } = await newPage(browser, { viewport: { width: 1280, height: 822 } });
  await page.goto(address);
  // The charts show one minute, with an election in it.
  await page.waitForTimeout(25_000);
  playground.stdin.write("kill leader\n");
  const killed = await until("it has exited", () => /(m\d) exited/.exec(output)?.[1]);
  await page.waitForTimeout(8000);
  playground.stdin.write(`start ${killed}\n`);
  await page.waitForTimeout(26_000);
  await save(page, "console");

  await page.setViewportSize({ width: 1280, height: 640 });
  for (const [name, route, selector, text, colorScheme] of /** @type {const} */ ([
    ["keys", "keys?key=/config/checkout&tab=history&v=23", ".change", "compared", "dark"],
    ["space", "space?prefix=/registry/pods/", ".treemap", "web/", "light"],
    ["load", "load", "td", "/registry/pods/", "dark"],
    ["leases", "leases", "tr", /Holder.* s/, "light"],
  ])) {
    await page.emulateMedia({ colorScheme });
    await go(page, route);
    await see(page, selector, text);
    await page.waitForTimeout(500);
    await save(page, `console-${name}`);
  }
} finally {
  await browser.close();
  playground.stdin.end("quit\n");
  await once(playground, "exit");
  rmSync(directory, { recursive: true });
}
