// The frame around all pages: navigation, the cluster's health, and the user.

import { credentials, storeCredentials } from "../api/credentials.js";
import { preferred } from "../api/endpoints.js";
import { identity } from "../api/identity.js";
import { access } from "../cluster/access.js";
import { health } from "../cluster/health.js";
import { memberName, onClusterChange } from "../cluster/state.js";
import { h, update } from "../lib/dom.js";
import { superseding } from "../lib/poll.js";
import { icon } from "./icons.js";
import { link, pageName } from "./router.js";
import { shortcut, showShortcuts } from "./shortcuts.js";
import { nameText } from "./text.js";
import { toggleTheme } from "./theme.js";
import { button, emptyState, iconButton, notice } from "./widgets.js";

/** @import { Page } from "./router.js" */
/** @typedef {{ name: import("./icons.js").IconName, title: string, build: Page }} PageEntry */

export const brand = () => h("div", "brand", h("img", { src: "logo.svg", alt: "" }), "Raft-KV");

/**
 * Builds the frame, and returns a function that builds the current page again.
 * @param {PageEntry[]} pages
 */
export function startShell(pages) {
  const [nav, status, outage, main] = [h("nav"), h("footer"), h("div", "outage"), h("main")];
  const nextSignal = superseding(new AbortController().signal);
  let shown = "";
  /** @type {ReturnType<Page>} */
  let onParams;
  const rebuild = () => {
    shown = pageName();
    const page = pages.find(({ name }) => name === shown);
    const root = h("div", `page page-${page?.name}`);
    main.replaceChildren(root);
    document.title = `${page?.title ?? "Not found"} · Raft-KV`;
    update(nav, pages.map(navigationLink));
    onParams = (page?.build ?? missingPage)(root, nextSignal());
    onParams?.();
  };
  addEventListener("hashchange", () => (pageName() === shown && onParams ? onParams() : rebuild()));
  document.body.replaceChildren(
    h("aside", "", brand(), nav, status),
    h("div", "content", outage, main),
  );
  onClusterChange(() => {
    const { advice } = health();
    update(status, statusLines());
    const reload = identity.isLost && button("Reload", "", () => location.reload());
    update(outage, advice && notice("bad", nameText(advice), reload));
  });
  rebuild();
  return rebuild;
}

/** @param {PageEntry} page @param {number} index */
function navigationLink({ name, title }, index) {
  const props = { href: link(name), "aria-current": name === pageName() && "page" };
  return h("a", { ...props, ...shortcut(String(index + 1)) }, icon(name), title);
}

/** @type {Page} */
function missingPage(root) {
  root.append(emptyState("search", "No such page", "Choose a page from the menu."));
}

function statusLines() {
  const { tone, label } = health();
  const [endpoint] = preferred();
  const via = endpoint.isUp && ["Connected to ", nameText(memberName(endpoint.memberId))];
  const summary = [
    h("i", `dot ${tone}`),
    h("strong", { role: "status" }, label),
    h("small", "", via),
  ];
  return [
    h("a", { class: "health", href: link("cluster") }, summary),
    h(
      "div",
      "account",
      iconButton("Switch theme", "theme", toggleTheme),
      iconButton("Keyboard shortcuts", "keyboard", showShortcuts, shortcut("?")),
      h("span", "user", nameText(access.user)),
      credentials.token && iconButton("Log out", "logout", logOut),
    ),
  ];
}

/** Forgets the token, and reloads to drop all that the user has seen. */
function logOut() {
  storeCredentials("", "");
  location.reload();
}
