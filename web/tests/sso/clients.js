// The machines of people and jobs, and the steps of an admin.

import { exec } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { request } from "node:https";
import { tmpdir } from "node:os";
import { json } from "node:stream/consumers";
import { promisify } from "node:util";
import { TIMEOUT_MS, until } from "../browser.js";
import { HOSTS, originOf, swarm } from "../cluster.js";
import { CERTIFICATE_FILE } from "./providers.js";

export const CLUSTER = originOf("h1");
const CLUSTER_CA = await swarm("sso ca");

export const redirectUris = (provider) =>
  HOSTS.map(originOf).flatMap((origin) => [`${origin}/ui/sso/${provider}`, `http://127.0.0.1:12376/${new URL(origin).host}/${provider}`]);

/** Runs `swarm sso`, and waits until h1 has applied it. A manager asks the leader for only some logins of an address. */
export async function sso(line, input) {
  const output = await swarm(`sso ${line}`, { input });
  await swarm("user ls");
  return output;
}

export const addProvider = (name, issuer, flags = "", input) => sso(`add ${name} ${issuer} --ca-file ${CERTIFICATE_FILE} ${flags}`, input);

/** Returns a machine with an empty Docker configuration, and with the cluster's CA in `ca.pem`. */
export function newMachine(variables = {}) {
  const home = mkdtempSync(`${tmpdir()}/machine-`);
  const env = { HOME: home, PATH: `${process.env.SWARM_BIN_DIR}:${process.env.PATH}`, ...variables };
  const start = (script) => promisify(exec)(script, { cwd: home, env, timeout: TIMEOUT_MS });
  const write = (name, text, mode) => writeFileSync(`${home}/${name}`, text, { mode });

  write("ca.pem", CLUSTER_CA);
  write("browser", '#!/bin/sh\necho "$1" >link', 0o755);
  return {
    start,
    write,
    read: (name) => readFileSync(`${home}/${name}`, "utf8"),
    run: async (script) => (await start(script)).stdout.trim(),
  };
}

/** Runs `swarm login`, and lets `browse` open the link that the command gives to its browser. */
export async function logInWithBrowser(machine, flags, browse) {
  machine.write("link", "");
  const opened = until("the link", async () => machine.read("link").trim()).then(browse);

  // A refusal must not leave the browser in the middle of a step.
  const results = await Promise.allSettled([machine.run(`BROWSER=./browser exec swarm login ${flags}`), opened]);
  for (const { reason } of results) if (reason) throw reason;
  return results[0].value;
}

/** Sends a request without a credential, and returns the body of the response. */
export async function postAsStranger(path, body, origin = CLUSTER) {
  const sent = request(origin + path, { method: "POST", ca: CLUSTER_CA, agent: false }).end(JSON.stringify(body));
  const [response] = await once(sent, "response");
  return json(response);
}
