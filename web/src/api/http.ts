// Sends requests to the manager that served the page.

import type { paths } from "./schema";

export type Params = Record<string, string | number | boolean | undefined>;

/** Status 0 means that no response arrived. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

export const messageOf = (error: unknown) => (error instanceof Error ? error.message : String(error));
export const hasStatus = (error: unknown, ...statuses: number[]) => error instanceof ApiError && statuses.includes(error.status);

/** A browser sends the cookie to every port of a host. The session also needs this key, which only this origin can read. */
export const SESSION_KEY_ITEM = "session-key";

/** Leaves out empty parameters. */
export function withParams(path: string, params: Params): string {
  const pairs = Object.entries(params).flatMap(([name, value]) => (value === undefined || value === "" ? [] : [[name, `${value}`]]));
  return pairs.length ? `${path}?${new URLSearchParams(pairs)}` : path;
}

/** Throws an `ApiError` unless the request succeeds. It never repeats a request. */
export async function send(method: string, path: string, body?: unknown, signal?: AbortSignal): Promise<Response> {
  const headers = new Headers(body === undefined ? {} : { "Content-Type": "application/json" });
  const key = localStorage.getItem(SESSION_KEY_ITEM);
  if (key) headers.set("X-Swarm-Session-Key", key);
  const response = await fetch(path, { method, headers, body: JSON.stringify(body), signal }).catch(() => {
    throw new ApiError(0, `The manager did not respond.${method === "GET" ? "" : " It may have applied the change."}`);
  });
  if (response.ok) return response;
  const error = await response.json().catch(() => null);
  throw new ApiError(response.status, error?.message ?? `The request failed with status ${response.status}.`);
}

/** The manager gives up after 20 seconds. */
const TIMEOUT_MS = 30_000;

export async function request<T = undefined>(method: string, path: string, body?: unknown): Promise<T> {
  const text = await (await send(method, path, body, AbortSignal.timeout(TIMEOUT_MS))).text();
  return text ? JSON.parse(text, keepLargeInteger) : (undefined as T);
}

export type Method<Path extends keyof paths> = { [M in "get" | "post" | "delete"]: paths[Path][M] extends undefined ? never : M }[
  "get" | "post" | "delete"];
type Json<Message> = Message extends { content: { "application/json": infer Body } } ? Body : undefined;
export type Result<Operation> = Operation extends { responses: infer All } ? Json<All[keyof All & (200 | 201 | 204)]> : never;
type Input<Operation> = {
  id?: string;
  query?: Operation extends { parameters: { query?: infer Query } } ? Query : never;
  body?: Operation extends { requestBody: infer Body } ? Json<Body> : never;
};

/** Calls an endpoint that Docker lacks, with the types of its declaration. */
export function call<Path extends keyof paths, M extends Method<Path>>(
  method: M,
  path: Path,
  { id = "", query, body }: Input<paths[Path][M]> = {},
) {
  return request<Result<paths[Path][M]>>(method.toUpperCase(), withParams(path.replace("{id}", encodeURIComponent(id)), query ?? {}), body);
}

/** An update sends the whole spec back, and a JavaScript number would round its 64-bit values. */
function keepLargeInteger(_key: string, value: unknown, context?: { source: string }): unknown {
  if (typeof value !== "number" || Math.abs(value) <= Number.MAX_SAFE_INTEGER) return value;
  if (!context) throw new Error("This object has a number that this browser would round. Use a newer browser or the command line.");
  return (JSON as unknown as { rawJSON(text: string): unknown }).rawJSON(context.source);
}

export function openSocket(path: string): WebSocket {
  const key = localStorage.getItem(SESSION_KEY_ITEM);
  return new WebSocket(`${location.origin.replace("http", "ws")}${path}`, key ? ["swarm", `key.${key}`] : ["swarm"]);
}
