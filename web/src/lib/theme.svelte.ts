// Follows the theme of the system, unless the user has chosen the other one.

import { MediaQuery } from "svelte/reactivity";

const prefersDark = new MediaQuery("prefers-color-scheme: dark");
let choice = $state(localStorage.getItem("theme"));

const systemTheme = () => (prefersDark.current ? "dark" : "light");
export const theme = () => choice || systemTheme();

export function toggleTheme() {
  const next = theme() === "dark" ? "light" : "dark";
  choice = next === systemTheme() ? "" : next;
  localStorage.setItem("theme", choice);
}
