// Controls the three managers of the testbed in `SWARM_BED`. This process runs in the network namespace of its switch.

import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { promisify } from "node:util";
import { split } from "shlex";
import { TIMEOUT_MS, until } from "./browser.js";

export const HOSTS = ["h1", "h2", "h3"];
/** The browser resolves this name to the proxy of h1. */
export const UI_HOST = "ui.test";
const BED = process.env.SWARM_BED;

async function run(program, args, input) {
  const running = promisify(execFile)(program, args, { timeout: TIMEOUT_MS });
  running.child.stdin.end(input);
  return (await running).stdout.trim();
}

export function swarm(line, { host = "h1", input } = {}) {
  return run(`${process.env.SWARM_BIN_DIR}/swarm`, ["--host", `unix://${BED}/${host}/run/swarm.sock`, ...split(line)], input);
}

export function originOf(host) {
  if (host === UI_HOST) return `https://${host}`;
  const [, address] = readFileSync(`${BED}/hosts`, "utf8").match(new RegExp(`^(\\S+) ${host}$`, "m"));
  return `https://${address}:2376`;
}

/** A name with an underscore puts the service into a stack. */
export function createService(name, rest) {
  const label = name.includes("_") ? `--label com.docker.stack.namespace=${name.split("_")[0]}` : "";
  return swarm(`service create --detach --no-resolve-image --stop-grace-period 1s --name ${name} ${label} ${rest}`);
}

/** Waits until `count` tasks of the service run, and returns them. */
export function runningTasks(service, count) {
  return until(`${count} tasks of ${service}`, async () => {
    const lines = await swarm(`service ps --no-trunc --filter desired-state=running --format '{{json .}}' ${service}`);
    const tasks = lines.split("\n").map((line) => JSON.parse(line));
    return tasks.length === count && tasks.every((task) => task.CurrentState.startsWith("Running")) && tasks;
  });
}

export const findLeader = () =>
  until("a leader", async () => (await swarm("node ls --format '{{.Hostname}} {{.ManagerStatus}}'")).match(/(\w+) Leader/)?.[1]);

/** Cuts a host off from the other hosts during `steps`. The browser still reaches it, and with `keepsApi` the proxies do. */
export async function whileCutOff(host, steps, { keepsApi } = {}) {
  const exceptions = keepsApi ? "ether type arp accept; tcp dport 2376 accept; tcp sport 2376 accept;" : "";
  const rules = `type filter hook forward priority 0; ${exceptions} iifname ${host} drop; oifname ${host} drop;`;
  await run("nft", [`table bridge web { chain forward { ${rules} }; }`]);
  try {
    await steps();
  } finally {
    await run("nft", ["delete table bridge web"]);
  }
}

/** Kills the manager of a host once `before` has returned. Its agent is paused during `steps`, and starts a new manager afterwards. */
export async function whileManagerIsDead(host, steps, { before } = {}) {
  const pidOf = async (program) => Number(await run("pgrep", ["--oldest", "--full", `^[^ ]*${program} .*${BED}/${host}/`]));
  const agent = await pidOf("swarm-agent");
  // nsenter stops itself when its child stops, so the signal to continue goes to their process group.
  const group = Number(await run("ps", ["-o", "pgid=", agent]));
  const manager = await pidOf("swarm-manager");
  await before?.();
  process.kill(agent, "SIGSTOP");
  try {
    process.kill(manager, "SIGKILL");
    await steps();
  } finally {
    process.kill(-group, "SIGCONT");
  }
}
