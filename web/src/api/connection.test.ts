import { afterEach, beforeEach, expect, test, vi } from "vitest";
// The compilation of the module must not count against the time of the first test.
import "./connection.svelte";

const sockets: FakeSocket[] = [];
let respond: () => Response;

class FakeSocket {
  onmessage?: (event: { data: string }) => void;
  onclose?: () => void;
  close = vi.fn();

  constructor() {
    sockets.push(this);
  }

  receive() {
    this.onmessage?.({ data: JSON.stringify({ Time: "2026-01-01T00:00:00Z", Results: {} }) });
  }
}

/** The module holds the state of a tab, so each test loads it anew. */
async function openTab() {
  vi.resetModules();
  const { connection, start } = await import("./connection.svelte");
  await start("");
  sockets[0].receive();
  expect(connection.state).toBe("live");
  return connection;
}

beforeEach(() => {
  sockets.length = 0;
  respond = () => Response.json({ HasQuorum: true });
  vi.useFakeTimers();
  const globals = {
    window: globalThis,
    location: { origin: "https://swarm.example.com" },
    localStorage: { getItem: () => "key" },
    addEventListener: () => {},
    fetch: async () => respond(),
    WebSocket: FakeSocket,
  };
  for (const [name, value] of Object.entries(globals)) vi.stubGlobal(name, value);
});

afterEach(() => void vi.useRealTimers());

test("a silent socket is replaced", async () => {
  const connection = await openTab();
  await vi.advanceTimersByTimeAsync(11_000);
  expect(sockets).toHaveLength(1);
  await vi.advanceTimersByTimeAsync(1000);
  expect([connection.state, sockets.length, sockets[0].close.mock.calls.length]).toEqual(["offline", 2, 1]);
});

test("the tab waits for a quorum, and then connects again", async () => {
  const connection = await openTab();
  respond = () => Response.json({ HasQuorum: false });
  sockets[0].onclose?.();
  await vi.advanceTimersByTimeAsync(5000);
  expect([connection.state, sockets.length]).toEqual(["no-quorum", 1]);
  respond = () => Response.json({ HasQuorum: true });
  await vi.advanceTimersByTimeAsync(1000);
  sockets[1].receive();
  expect(connection.state).toBe("live");
});

test("a revoked session ends the attempts", async () => {
  const connection = await openTab();
  respond = () => Response.json({ message: "unauthorized" }, { status: 401 });
  sockets[0].onclose?.();
  await vi.advanceTimersByTimeAsync(60_000);
  expect([connection.state, connection.loginError, vi.getTimerCount()]).toEqual(["logged-out", "Your session has ended.", 0]);
});
