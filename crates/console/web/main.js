// Starts the console. All modules load at once, so every page still opens after this member dies.

import { credentials, loginEvents } from "./api/credentials.js";
import { needsLogin } from "./api/http.js";
import { access, loadAccess } from "./cluster/access.js";
import { observeMembers } from "./cluster/journal.js";
import { startSampling } from "./cluster/samples.js";
import { current } from "./cluster/state.js";
import { contactOwnMember, trackCluster } from "./cluster/tracker.js";
import { toText } from "./lib/bytes.js";
import { h } from "./lib/dom.js";
import { poll } from "./lib/poll.js";
import { clusterPage } from "./pages/cluster/page.js";
import { keysPage } from "./pages/keys/page.js";
import { leasesPage } from "./pages/leases/page.js";
import { loadPage } from "./pages/load/page.js";
import { spacePage } from "./pages/space/page.js";
import { usersPage } from "./pages/users/page.js";
import { requireLogin } from "./ui/login.js";
import { link, navigate } from "./ui/router.js";
import { brand, startShell } from "./ui/shell.js";
import { listenForShortcuts } from "./ui/shortcuts.js";
import { applyTheme } from "./ui/theme.js";
import { button, errorNotice, loadingState } from "./ui/widgets.js";

/** @type {import("./ui/shell.js").PageEntry[]} */
const PAGES = [
  { name: "cluster", title: "Cluster", build: clusterPage },
  { name: "keys", title: "Keys", build: keysPage },
  { name: "space", title: "Space", build: spacePage },
  { name: "load", title: "Load", build: loadPage },
  { name: "leases", title: "Leases and locks", build: leasesPage },
  { name: "users", title: "Users and roles", build: usersPage },
];

/** Without a leader, a user's roles cannot be read. The page then starts without them. */
const ACCESS_WAIT_MILLISECONDS = 1500;

/** Reads the caller's permissions. A later poll retries a failure. */
const refreshAccess = () => loadAccess(toText(current().user)).catch(() => {});

/** Contacts the cluster, after a login if it requires one. @returns {Promise<void>} */
async function start() {
  document.body.replaceChildren(loadingState("Connecting…"));
  try {
    await contactOwnMember();
  } catch (error) {
    if (needsLogin(error)) return requireLogin().then(start);
    const problem = errorNotice(error, "reach the cluster");
    return document.body.replaceChildren(
      h("div", "empty", brand(), problem, button("Retry", "", start)),
    );
  }
  const timeout = new Promise((resolve) => setTimeout(resolve, ACCESS_WAIT_MILLISECONDS));
  await Promise.race([refreshAccess(), timeout]);
  run();
}

function run() {
  trackCluster();
  startSampling();
  observeMembers();
  const rebuild = startShell(PAGES);
  let shownAccess = JSON.stringify(access);
  poll(undefined, 3000, async () => {
    await refreshAccess();
    if (shownAccess !== JSON.stringify(access)) rebuild();
    shownAccess = JSON.stringify(access);
  });
  listenForShortcuts(() => {
    addEventListener("hashchange", () => document.querySelector("input")?.focus(), { once: true });
    navigate(link("keys"));
  });
  loginEvents.addEventListener("rejected", async () => {
    const { user } = access;
    await requireLogin();
    // Another user must not see what this one has loaded.
    if (credentials.user !== user) location.reload();
  });
}

applyTheme();
start();
