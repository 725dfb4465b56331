// Holds the session and the one WebSocket of this tab. Components subscribe to summaries with `live`.

import { ApiError, call, hasStatus, messageOf, openSocket, request, send, SESSION_KEY_ITEM, withParams } from "./http";
import type { Method, Params, Result } from "./http";
import { applyPatch } from "./patch";
import type { PatchOperation, Right } from "./objects";
import type { Session, Summaries, WatchMessage, WatchRequest, paths } from "./schema";

/** The manager sends a message at least every five seconds. */
const SILENCE_MS_MAX = 12_000;
const RETRY_MS = 1000;
const POLL_INTERVAL_MS = 2000;

class Connection {
  state = $state<"connecting" | "live" | "offline" | "no-quorum" | "logged-out">("connecting");
  session = $state.raw<Session>();
  /** Why the login failed or the session ended. */
  loginError = $state("");
  /** The manager's clock at its last message. Ages are relative to it, because the browser's clock may be wrong. */
  now = $state(Date.now());
}

export const connection = new Connection();

/** Whether the user has the right. With `stack`, also whether it applies there; the empty name stands for no stack. */
export function can(right: Right, stack?: string): boolean {
  if (!connection.session) return false;
  const { Granted, Rights } = connection.session;
  return Granted.includes(right) && (stack === undefined || Rights.Cluster || Rights.Stacks.includes(stack));
}

export class Live<T> {
  /** While other parameters load, it keeps the result of the earlier ones. */
  value = $state.raw<T>();
  error = $state.raw<ApiError>();
  isLoading = $state(true);
}

interface Subscription {
  readers: Set<Live<unknown>>;
  result?: { value: unknown; error: ApiError | undefined; isLoading: false };
}

const subscriptions = new Map<string, Subscription>();
let socket: WebSocket | undefined;
let sentRequest = "";
let timer: number | undefined;

/** Follows a summary for as long as the calling component exists. */
export function live<Name extends keyof Summaries>(name: Name, params: () => Params = () => ({})): Live<Summaries[Name]> {
  const reader = new Live<Summaries[Name]>();
  const query = $derived(withParams(name, params()));
  $effect(() => {
    const subscription: Subscription = subscriptions.get(query) ?? { readers: new Set() };
    subscriptions.set(query, subscription);
    subscription.readers.add(reader);
    Object.assign(reader, subscription.result ?? { isLoading: true });
    queueMicrotask(sendQueries);
    return () => {
      subscription.readers.delete(reader);
      queueMicrotask(sendQueries);
    };
  });
  return reader;
}

/** Follows an endpoint that only the leader can answer, for as long as the calling component exists. */
export function poll<Path extends keyof paths>(path: Path, id?: string) {
  const reader = new Live<Result<paths[Path]["get"]>>();
  $effect(() => {
    if (connection.state !== "live") return;
    let isPending = false;
    const refresh = async () => {
      if (isPending || document.hidden) return;
      isPending = true;
      const result = await call("get" as Method<Path>, path, { id }).then(
        (value) => ({ value, error: undefined }),
        (error) => ({ error }),
      );
      Object.assign(reader, result, { isLoading: false });
      isPending = false;
    };
    void refresh();
    const interval = setInterval(refresh, POLL_INTERVAL_MS);
    return () => clearInterval(interval);
  });
  return reader;
}

export function fetchSummary<Name extends keyof Summaries>(name: Name, params: Params): Promise<Summaries[Name]> {
  return request("GET", withParams(`/swarm/summaries/${name}`, params));
}

function sendQueries() {
  for (const [query, { readers }] of subscriptions) if (!readers.size) subscriptions.delete(query);
  const text = JSON.stringify({ Queries: [...subscriptions.keys()] } satisfies WatchRequest);
  if (socket?.readyState !== WebSocket.OPEN || text === sentRequest) return;
  socket.send(text);
  sentRequest = text;
}

function receive(message: WatchMessage) {
  connection.state = "live";
  connection.now = Date.parse(message.Time);
  for (const [query, result] of Object.entries(message.Results)) {
    const subscription = subscriptions.get(query);
    // A patch without a base belongs to an earlier subscription of the same query.
    if (!subscription || ("Patch" in result && !subscription.result?.value)) continue;
    const error = "Error" in result ? new ApiError(result.Error.Status, result.Error.Message) : undefined;
    const patched = "Patch" in result ? (result.Patch as PatchOperation[]).reduce(applyPatch, subscription.result?.value) : undefined;
    subscription.result = { value: "Value" in result ? result.Value : patched, error, isLoading: false };
    for (const reader of subscription.readers) Object.assign(reader, subscription.result);
  }
}

function reconnectIn(delayMs: number) {
  clearTimeout(timer);
  timer = window.setTimeout(connect, delayMs);
}

/** Asks for the session first, because a browser hides why a WebSocket failed. */
async function connect() {
  if (socket) {
    socket.onmessage = socket.onclose = null;
    socket.close();
  }
  if (connection.state === "live") connection.state = "offline";
  try {
    connection.session = await (await send("GET", "/swarm/session", undefined, AbortSignal.timeout(SILENCE_MS_MAX))).json();
  } catch (error) {
    if (hasStatus(error, 401)) return endSession();
    connection.state = "offline";
    return reconnectIn(RETRY_MS);
  }
  connection.loginError = "";
  if (!connection.session?.HasQuorum) {
    connection.state = "no-quorum";
    return reconnectIn(RETRY_MS);
  }
  sentRequest = "";
  socket = openSocket("/swarm/watch");
  socket.onopen = sendQueries;
  socket.onclose = () => {
    reconnectIn(connection.state === "live" ? 0 : RETRY_MS);
    connection.state = "offline";
  };
  socket.onmessage = (event) => {
    receive(JSON.parse(event.data));
    reconnectIn(SILENCE_MS_MAX);
  };
  reconnectIn(SILENCE_MS_MAX);
}

function endSession() {
  if (connection.session) connection.loginError = "Your session has ended.";
  connection.session = undefined;
  connection.state = "logged-out";
}

/** Redeems the code of a login link, if there is one, and connects. */
export async function start(code: string | Promise<string>) {
  try {
    if (code) localStorage.setItem(SESSION_KEY_ITEM, (await call("post", "/swarm/session", { body: { Code: await code } })).Key);
  } catch (error) {
    connection.loginError = messageOf(error);
  }
  // A login in another tab replaces the session of this one.
  addEventListener("storage", (event) => event.key === SESSION_KEY_ITEM && location.reload());
  await connect();
}

export async function logOut() {
  await call("delete", "/swarm/session");
  localStorage.removeItem(SESSION_KEY_ITEM);
  location.assign("/ui/");
}
