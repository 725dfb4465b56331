// Keeps the state of each view in its URL: `/ui/SECTION/ID/TAB?PARAMETERS`.

import { withParams, type Params } from "../api/http";
import type { Kind, Reference } from "../api/schema";

const BASE = "/ui/";

class Route {
  url = $state.raw(new URL(location.href));
  #segments = $derived(this.url.pathname.slice(BASE.length).split("/").map(decode));
  section = $derived(this.#segments[0]);
  id = $derived(this.#segments[1] ?? "");
  tab = $derived(this.#segments[2] ?? "");

  param(name: string): string {
    return this.url.searchParams.get(name) ?? "";
  }
}

export const route = new Route();

/** A malformed segment stays as it is, and then names no object. */
function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

export const pathTo = (...segments: string[]) => BASE + segments.filter(Boolean).map(encodeURIComponent).join("/");

/** Nodes and tasks are linked by id, because their names repeat. A kind without a page of its own is shown in its list. */
export function pathOf({ Kind, ID, Name }: Reference): string {
  const ids: Partial<Record<Kind, string>> = { node: ID, task: ID, service: Name, stack: Name };
  return ids[Kind] ? pathTo(`${Kind}s`, ids[Kind]) : withParams(pathTo(`${Kind}s`), { search: Name });
}

export function navigate(path: string, { replace = false } = {}) {
  history[replace ? "replaceState" : "pushState"](null, "", path);
  route.url = new URL(location.href);
  if (!replace) scrollTo(0, 0);
}

export function setParams(params: Params) {
  navigate(withParams(route.url.pathname, { ...Object.fromEntries(route.url.searchParams), ...params }), { replace: true });
}

addEventListener("popstate", () => (route.url = new URL(location.href)));
addEventListener("click", (event) => {
  const link = (event.target as Element).closest("a");
  if (!link?.getAttribute("href")?.startsWith(BASE) || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  navigate(link.href);
});
