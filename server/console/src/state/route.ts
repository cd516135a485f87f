// The address of a page, as in `#/data?table=orders`. Reloading and the browser's history keep a view.

import { Store, useStore } from "./store";

export interface Route {
  page: string;
  query: URLSearchParams;
}

type Query = Record<string, string | null | undefined>;

function read(): Route {
  const [, page = "overview", query] = /^#\/([a-z]+)(?:\?(.*))?$/.exec(location.hash) ?? [];
  return { page, query: new URLSearchParams(query) };
}

const route = new Store(read());
addEventListener("hashchange", () => route.set(read()));

export function useRoute(): Route {
  return useStore(route);
}

export function href(page: string, query: Query = {}): string {
  const given = Object.entries(query).filter((entry): entry is [string, string] => entry[1] != null);
  return given.length ? `#/${page}?${new URLSearchParams(given)}` : `#/${page}`;
}

/** The address of the current page with other parameters; null removes one. */
export function hrefWith(changes: Query): string {
  return href(route.value.page, { ...Object.fromEntries(route.value.query), ...changes });
}

export function navigate(address: string): void {
  location.hash = address;
}
