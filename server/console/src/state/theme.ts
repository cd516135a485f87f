// The light or dark theme: the system's, until the user chooses the other.

import { Store } from "./store";

const KEY = "pontoon.theme";
const prefersDark = matchMedia("(prefers-color-scheme: dark)");

export const theme = new Store<"light" | "dark">("light");

function apply(): void {
  const chosen = localStorage.getItem(KEY);
  const name = (chosen ? chosen === "dark" : prefersDark.matches) ? "dark" : "light";
  document.documentElement.dataset.theme = name;
  theme.set(name);
}

export function toggleTheme(): void {
  const wantsDark = theme.value === "light";
  if (wantsDark === prefersDark.matches) localStorage.removeItem(KEY);
  else localStorage.setItem(KEY, wantsDark ? "dark" : "light");
  apply();
}

export function followTheme(): void {
  prefersDark.addEventListener("change", apply);
  apply();
}
