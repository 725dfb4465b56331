import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { visit } from "../browser.js";
import { HOSTS, createService, runningTasks, swarm } from "../cluster.js";
import { follow, press, see } from "../page.js";

const MARKUP = "<b>bold</b>";

export default async function ({ logIn, checkAccessibility }) {
  const script = String.raw`echo "${MARKUP}"; printf "\033[31mapple\033[0m\npear\n"; exec sleep infinity`;
  await createService("farm_talk", `--replicas 2 --label 'note=${MARKUP}' swarm-test/busybox sh -c '${script}'`);
  const [task] = await runningTasks("farm_talk", 2);
  // The log and the terminal must cross the network.
  const page = await logIn({ host: HOSTS.find((host) => host !== task.Node) });
  const log = page.getByRole("log");

  await visit(page, "services/farm_talk/configuration");
  await see(page, MARKUP);
  await follow(page, "Logs");
  await log.getByText("pear").nth(1).waitFor();
  await see(log, MARKUP);
  const colourOf = (text) =>
    log
      .getByText(text)
      .first()
      .evaluate((element) => getComputedStyle(element).color);
  assert.notEqual(await colourOf("apple"), await colourOf("pear"));

  await page.getByLabel("Search the log").fill("APPLE");
  await see(page, "2 matching lines");
  assert.doesNotMatch(await log.innerText(), /pear/);
  await checkAccessibility(page);

  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Download")]);
  assert.equal(download.suggestedFilename(), "farm_talk.log");
  const lines = readFileSync(await download.path(), "utf8")
    .split("\n")
    .filter((line) => line.includes(` ${task.Name}@${task.Node} `));
  assert.deepEqual(
    lines.map((line) => line.split(" ")[2]),
    [MARKUP, "apple", "pear"],
  );

  await visit(page, "stacks/farm/logs");
  await see(log, "pear");

  const shell = await page.context().newPage();
  await shell.goto("services/farm_talk");
  await follow(shell, `Terminal in ${task.Name}`);
  await press(shell, "Connect");
  await see(shell, "/ #");
  await shell.keyboard.type("echo plum$((6*7)) | tee /proc/1/fd/1\n");
  await see(shell, "plum42");
  await checkAccessibility(shell);
  await shell.keyboard.type("exit 7\n");
  await see(shell, "The program has ended. Exit code 7.");
  await see(log, "plum42");

  await swarm("service rm farm_talk");
  await visit(page, "services/farm_talk");
  await follow(page, "Read the logs that the nodes have kept");
  await see(log, "plum42");
}
