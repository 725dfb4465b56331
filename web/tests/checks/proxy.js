import assert from "node:assert/strict";
import { until, visit } from "../browser.js";
import { UI_HOST, createService, runningTasks, swarm, whileCutOff, whileManagerIsDead } from "../cluster.js";
import { follow, press, see, seeTitle } from "../page.js";

export default async function ({ newPage }) {
  await swarm(`update --ui-host ${UI_HOST}`);
  try {
    const page = await newPage(UI_HOST);
    await until("the route", async () => (await page.goto("")).ok());
    assert.match(await swarm("route ls"), /ui\.test +\(web-ui\)/);
    const [login] = await Promise.all([
      page.waitForResponse((response) => response.request().method() === "POST"),
      page.goto(await swarm("ui")),
    ]);
    await seeTitle(page, "Overview");
    assert.match(await swarm("audit --user '(local-ui)'"), /\d for [\d.]+ +login/);
    await checkTerminal(page);
    await checkFailover(page, (await login.json()).Key);
  } finally {
    await until("a leader that takes the write", () => swarm("update --ui-host="));
  }
}

/** A closed tab ends the command and its shell. */
async function checkTerminal(page) {
  await createService("idle", "swarm-test/busybox sleep infinity");
  const [task] = await runningTasks("idle", 1);
  const shell = await page.context().newPage();
  await shell.goto("services/idle");
  await follow(shell, `Terminal in ${task.Name}`);
  await press(shell, "Connect");
  await see(shell, "/ #");
  await shell.keyboard.type("trap 'echo shell ended >/proc/1/fd/1' EXIT; echo plum$((6*7)); sleep 999\n");
  await see(shell, "plum42");
  await shell.close();
  await visit(page, "services/idle/logs");
  await see(page, "shell ended");
}

async function checkFailover(page, key) {
  const readSession = async (key) => (await fetch("/swarm/session", { headers: { "X-Swarm-Session-Key": key } })).json();
  const findManager = (except) =>
    until("a manager with a quorum", async () => {
      const { Manager, HasQuorum } = await page.evaluate(readSession, key);
      return HasQuorum && Manager !== except && Manager;
    });
  const seeChangeWithout = async (lost, text) => {
    const host = await findManager(lost);
    await until("a leader that takes the write", () => swarm(`service update --detach --label-add note=${text} idle`, { host }));
    await see(page, text);
  };
  await visit(page, "services/idle/configuration");
  const first = await findManager();
  await whileCutOff(first, () => seeChangeWithout(first, "apple"), { keepsApi: true });
  const second = await findManager();
  await whileManagerIsDead(second, () => seeChangeWithout(second, "cherry"));
}
