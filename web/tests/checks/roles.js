import assert from "node:assert/strict";
import { SECTIONS, visit } from "../browser.js";
import { HOSTS, createService, runningTasks, swarm } from "../cluster.js";
import { confirm, expectAbsent, follow, openDialog, press, see, seeTitle } from "../page.js";

export default async function ({ logIn }) {
  await createService("bank_vault", "--env PIN=four-two swarm-test/sleep");
  await swarm("user create vera --role viewer --cluster --token");
  await swarm("user create dora --role deployer --stack blog --token");
  // This cluster has no worker and no registry.
  await swarm("stack grant blog --managers --image swarm-test/web");
  const [task] = await runningTasks("bank_vault", 1);
  await checkViewer(await logIn({ user: "vera" }), task);
  const deployer = await logIn({ user: "dora" });
  await checkDeployer(deployer);
  const admin = await logIn();
  await checkHiddenValues(admin);
  await checkStoredText(deployer, admin);
}

async function checkHiddenValues(admin) {
  await visit(admin, "services/bank_vault");
  await follow(admin, "Configuration");
  await see(admin, "PIN=<redacted>");
  assert.doesNotMatch(await admin.content(), /four-two/);
  await press(admin, "Show values");
  await see(admin, "PIN=four-two");
}

async function checkStoredText(deployer, admin) {
  await visit(deployer, "stacks/blog");
  // The search is still open.
  await deployer.reload();
  await follow(deployer, "Edit");
  await deployer.getByRole("textbox", { name: "Stack file" }).fill("services: {idle: {image: 'swarm-test/web:1', deploy: {replicas: 0}}}");
  await confirm(await openDialog(deployer, "Show the plan"), "Deploy");
  await visit(admin, "stacks/blog");
  await follow(admin, "Edit");
  await see(admin, "The stored text comes from dora.");
  await press(admin, "Review the stored text");
  await see(await openDialog(admin, "Show the plan"), "The text comes from dora");
}

async function checkViewer(page, task) {
  await visit(page, "services/bank_vault");
  await see(page, task.Name);
  await expectAbsent(page, "button", ["Scale", "Restart", "Image", "Environment", "Remove"]);
  await expectAbsent(page, "link", ["Alerts", "Users", "Audit log", "Logs", /Terminal/, /Log of/]);
  await follow(page, "Configuration");
  await see(page, "PIN");
  await expectAbsent(page, "button", ["Show values"]);
  assert.doesNotMatch(await page.content(), /four-two/);

  for (const path of ["services", "stacks/bank", "nodes", "nodes/h1", "networks", "secrets", "configs"]) {
    await visit(page, path);
    await expectAbsent(page, "button", [/^(New|Add|Remove|Drain|Demote|Labels)/]);
  }
  await visit(page, `tasks/${task.ID}/terminal`);
  await see(page, "No terminal");
  await visit(page, "audit");
  await see(page, "Not allowed");

  await swarm("user rm vera");
  await see(page, "Your session has ended.");
}

async function checkDeployer(page) {
  await follow(page, "Networks");
  await confirm(await openDialog(page, "New network", { Name: "net" }), "Create");
  await follow(page, "Services");
  const dialog = await openDialog(page, "New service", { Name: "web", Image: "swarm-test/web:1", "Published port": "8080:8080" });
  await press(dialog, "Deploy");
  await see(dialog.getByRole("alert"), "swarm stack grant");
  await dialog.getByLabel("Published port").clear();
  await dialog.getByLabel("Network").fill("blog_net");
  await confirm(dialog, "Deploy");
  await seeTitle(page, "blog_web");
  await see(page, "· 1 of 1 task");

  for (const path of [...SECTIONS, ...HOSTS.map((host) => `nodes/${host}`)]) {
    await visit(page, path);
    assert.doesNotMatch(await page.content(), /bank_vault|stacks\/bank/, `/ui/${path} shows a foreign stack`);
    await expectAbsent(page, "button", ["Drain", "Add a node", "New user"]);
  }
  await visit(page, "services/bank_vault");
  await see(page, "Not found");
  await page.keyboard.press("/");
  await page.getByRole("combobox").fill("bank_");
  await see(page, "Nothing matches.");
}
