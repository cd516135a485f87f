// Begins, resumes and ends the login of this browser.

import { type ApiError, asApiError, get, post, token, tokenEvents } from "../api/client";
import type { Session } from "../api/types";
import { forgetPolled } from "./poll";
import { Store } from "./store";

export type Login =
  | { state: "checking" }
  | { state: "out"; notice?: string; error?: ApiError }
  | { state: "unknown"; error: ApiError }
  | { state: "in"; session: Session };

export const login = new Store<Login>({ state: "checking" });

/** Removes all that the last role has seen or typed. */
function leave(next: Login): void {
  forgetPolled();
  sessionStorage.clear();
  login.set(next);
}

export async function logIn(body: { link: string } | { role: string; password: string }): Promise<void> {
  const { token: issued, ...session } = await post<Session & { token: string }>("/login", body);
  token.write(issued);
  forgetPolled();
  login.set({ state: "in", session });
}

/** The token is removed from the browser even if the node does not answer. */
export async function logOut(): Promise<void> {
  await post("/logout", {}, { waitMs: 3_000 }).catch(() => undefined);
  token.remove();
  leave({ state: "out" });
}

/** Reads the session again, with its rights and databases. */
export async function refreshSession(): Promise<void> {
  try {
    const session = await get<Session>("/session", { waitMs: 5_000 });
    if (token.read()) login.set({ state: "in", session });
  } catch (error) {
    if (token.read() && login.value.state !== "in") login.set({ state: "unknown", error: asApiError(error) });
  }
}

/** Takes the secret of a one-time link out of the address and the history. */
function takeLink(): string | undefined {
  const secret = /^#link=(.+)$/.exec(location.hash)?.[1];
  if (secret) history.replaceState(null, "", "#/overview");
  return secret;
}

async function enter(link: string | undefined): Promise<void> {
  leave({ state: "checking" });
  let error: ApiError | undefined;
  if (link) await logIn({ link }).catch((failure) => (error = asApiError(failure)));
  if (login.value.state === "in") return;
  if (token.read()) await refreshSession();
  if (!token.read()) login.set({ state: "out", error });
}

export function startLogin(): void {
  tokenEvents.addEventListener("refused", () => {
    token.remove();
    leave({ state: "out", notice: login.value.state === "in" ? "The login has ended. Log in again." : undefined });
  });
  addEventListener("hashchange", () => {
    const link = takeLink();
    if (link) void enter(link);
  });
  // Another tab has logged in or out.
  addEventListener("storage", (event) => event.key === token.key && void enter(undefined));
  const link = takeLink();
  if (!link && token.read()) void refreshSession();
  else void enter(link);
}
