// Sends the browser to a provider, and turns its return into the code of a login link.

import { call } from "./http";

/** Only the tab that has started a login can finish it, so no link logs this browser in as another person. */
const PENDING_ITEM = "pending-login";

interface PendingLogin {
  provider: string;
  state: string;
  verifier: string;
  /** The screen that the person had opened. */
  path: string;
}

export async function startLogin(provider: string) {
  const { URL, State, Verifier } = await call("post", "/swarm/sso/start", { body: { URL: location.origin, Provider: provider } });

  const pending: PendingLogin = { provider, state: State, verifier: Verifier, path: location.pathname + location.search };
  sessionStorage.setItem(PENDING_ITEM, JSON.stringify(pending));
  location.assign(URL);
}

/** Returns the screen to show, and the code for `POST /swarm/session`. */
export function finishLogin(provider: string, query: URLSearchParams): { path: string; code: Promise<string> } {
  const pending: PendingLogin | null = JSON.parse(sessionStorage.getItem(PENDING_ITEM) ?? "null");
  sessionStorage.removeItem(PENDING_ITEM);

  return { path: pending?.path ?? "/ui/", code: redeem(pending, provider, query) };
}

async function redeem(pending: PendingLogin | null, provider: string, query: URLSearchParams): Promise<string> {
  if (pending?.provider !== provider || pending.state !== query.get("state")) {
    throw new Error("This tab has not started that login. Log in again.");
  }

  const Code = query.get("code");
  if (!Code) throw new Error(`The provider has refused the login: ${query.get("error_description") ?? query.get("error")}`);

  const body = { Target: { URL: location.origin, Provider: provider }, Code, Verifier: pending.verifier };
  return (await call("post", "/swarm/sso/login", { body })).LinkCode;
}
