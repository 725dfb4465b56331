import assert from "node:assert/strict";
import { until } from "../browser.js";
import { UI_HOST, originOf, swarm } from "../cluster.js";
import { addProvider, newMachine, sso } from "../sso/clients.js";
import { startCiSystem } from "../sso/providers.js";

/** `db` becomes healthy only after the login has expired. */
const STACK = `version: "3.8"
services:
  db:
    image: swarm-test/busybox
    command: sh -c "sleep 25; touch /ready; sleep infinity"
    healthcheck: {test: test -e /ready, interval: 1s, retries: 100}
    stop_grace_period: 1s
`;
/** The leader creates it after the expiry. The docker CLI knows no conditions. */
const LATER_SERVICE = "  web: {image: swarm-test/sleep, depends_on: {db: {condition: service_healthy}}, stop_grace_period: 1s}";

export default async function () {
  const system = await startCiSystem({ sub: "job", repository_id: "1" });
  await addProvider("ci", system.issuer, "--expiry 20s");
  await sso("allow ci --claim repository_id=1 --role deployer --stack one,two");
  await swarm(`update --ui-host ${UI_HOST}`);

  await Promise.all([deploy(system, "one", "swarm"), deploy(system, "two", process.env.SWARM_NEWEST_DOCKER)]);

  await swarm("update --ui-host=");
}

async function deploy(system, stack, client) {
  await swarm(`stack grant ${stack} --managers --image swarm-test/sleep --image swarm-test/busybox`);
  const job = newMachine(system.actionsVariables);
  job.write("stack.yml", client === "swarm" ? STACK + LATER_SERVICE : STACK);

  // The login passes the proxy, and the context then leads to the API port.
  job.write("ca.pem", await until("the CA of the proxy", () => swarm("route ca")));
  job.write("hosts", `${new URL(originOf("h1")).hostname} ${UI_HOST}\n`);
  const withName = (line) => job.run(`unshare --mount sh -c 'mount --bind hosts /etc/hosts && ${line}'`);
  await until("the route", () => withName(`curl --fail --cacert ca.pem https://${UI_HOST}/ui/`));
  await withName(`swarm login --ca-file ca.pem https://${UI_HOST}`);

  await job.run(`${client} stack deploy --detach=false --resolve-image never -c stack.yml ${stack}`);

  await assert.rejects(job.run(`${client} stack deploy -c stack.yml ${stack}`), /renew it with `swarm login https:..ui.test`/);
}
