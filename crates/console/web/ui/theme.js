// The light and the dark theme. The system's choice applies until the user makes one.

const ITEM = "raft-kv-theme";

export function applyTheme() {
  document.documentElement.style.colorScheme = localStorage.getItem(ITEM) ?? "";
}

export function toggleTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (localStorage.getItem(ITEM) ?? system) === "dark" ? "light" : "dark";
  if (next === system) localStorage.removeItem(ITEM);
  else localStorage.setItem(ITEM, next);
  applyTheme();
}
