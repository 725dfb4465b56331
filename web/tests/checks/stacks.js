import assert from "node:assert/strict";
import { visit } from "../browser.js";
import { swarm } from "../cluster.js";
import { byRole, confirm, follow, openDialog, press, problem, see } from "../page.js";

const FILE = `services:
  web:
    image: swarm-test/web:\${TAG}
    secrets: [key]
    deploy:
      replicas: 1
      update_config: {monitor: 100ms}
      rollback_config: {monitor: 100ms}
secrets:
  key: {file: ./key.txt}`;

export default async function ({ logIn, checkAccessibility }) {
  const page = await logIn();
  await deployFromEditor(page, checkAccessibility);
  await updateFromEditor(page);
  await returnToFirstRevision(page, checkAccessibility);
  await repairFailedDeployment(page, checkAccessibility);
  await decideOnCanaries(page, checkAccessibility);

  await swarm("service update --detach --label-add swarm.pin=true blog_web");
  await follow(page, "Secrets");
  await confirm(await openDialog(page, "Update blog_key", { "New value": "another" }), "Update");
  await see(page, "blog_web · version 1");

  await visit(page, "stacks/blog");
  await confirm(await openDialog(page, "Remove"), "Remove");
  assert.doesNotMatch(await swarm("secret ls"), /blog_key/);
}

const seeSuccess = (page, revision) => see(page, new RegExp(`Deployment of revision ${revision}\\s+Succeeded`));

async function deployFromEditor(page, checkAccessibility) {
  await follow(page, "Stacks");
  await follow(page, "New stack");
  await byRole(page, "textbox", "Name").fill("blog");
  await page.getByLabel("Variables").fill("TAG=1");
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), press(page, "Add files")]);
  await chooser.setFiles({ name: "key.txt", mimeType: "text/plain", buffer: Buffer.from("first") });
  await page.getByLabel("Path of file 1").waitFor();
  await paste(page, FILE.replace("replicas: 1", "replicas: many"));
  await byRole(page, "button", "Line 6").waitFor();
  await checkAccessibility(page);
  await paste(page, FILE);
  // A slash elsewhere opens the search.
  await page.keyboard.type(" # a/b");
  const dialog = await openDialog(page, "Show the plan");
  await see(dialog, "Create secret blog_key");
  await see(dialog, "Create service blog_web");
  await checkAccessibility(page);
  assert.doesNotMatch(await swarm("service ls"), /blog_web/);
  await confirm(dialog, "Deploy");
  await seeSuccess(page, 1);
}

async function updateFromEditor(page) {
  await page.reload();
  await follow(page, "Edit");
  await see(page, "# a/b");
  await page.getByLabel("Variables").fill("TAG=2");
  const dialog = await openDialog(page, "Show the plan");
  await see(dialog, /web:1\S*\s+→\s+\S*web:2/);
  await swarm("service scale --detach blog_web=2");
  await press(dialog, "Deploy");
  await see(dialog.getByRole("alert"), "changed");
  await press(dialog, "Cancel");
  await dialog.waitFor({ state: "detached" });
  await confirm(await openDialog(page, "Show the plan"), "Deploy");
  await seeSuccess(page, 2);
}

async function returnToFirstRevision(page, checkAccessibility) {
  await follow(page, "History");
  await see(page, /web:1\S*\s+→\s+\S*web:2/);
  await checkAccessibility(page);
  const dialog = await openDialog(page, "Roll back to 1");
  await see(dialog, /web:2\S*\s+→\s+\S*web:1/);
  await confirm(dialog, "Roll back");
  await seeSuccess(page, 3);
}

/** `web` gets its new release, and the added service never starts. */
async function repairFailedDeployment(page, checkAccessibility) {
  const broken = "  broken: {image: swarm-test/exit, command: ['0', '3'], deploy: {restart_policy: {condition: none}}}";
  await follow(page, "Edit");
  await page.getByLabel("Variables").fill("TAG=2");
  await paste(page, FILE.replace("\nsecrets:", `\n${broken}\nsecrets:`));
  await confirm(await openDialog(page, "Show the plan"), "Deploy");
  await see(page, /Deployment of revision 4\s+Failed/);
  await see(byRole(page, "region", "Deployment").getByRole("listitem").filter({ hasText: "blog_web" }), "Done");

  await visit(page, "");
  const failure = problem(page, "The last deployment of blog failed");
  await press(failure, "Roll back the stack");
  const dialog = page.getByRole("dialog");
  await see(dialog, "Roll blog back to revision 3");
  await checkAccessibility(page);
  await confirm(dialog, "Roll back");
  await seeSuccess(page, 5);
  assert.match(await swarm("service ls --filter name=blog_ --format '{{.Name}} {{.Image}}'"), /^blog_web \S*web:1$/);
  await problem(page, "blog").first().waitFor({ state: "detached" });
}

async function decideOnCanaries(page, checkAccessibility) {
  await visit(page, "services/blog_web");
  const canary = byRole(page, "region", "Canary");
  for (const [verb, image] of [
    ["Roll back", /web:1/],
    ["Promote", /web:2/],
  ]) {
    await swarm("service update --quiet --canary 1 --image swarm-test/web:2 blog_web");
    await see(canary, /New version\s+1 of 1 task/);
    if (verb === "Promote") await checkAccessibility(page);
    await confirm(await openDialog(page, verb), verb);
    await canary.waitFor({ state: "detached" });
    assert.match(await swarm("service ls --filter name=blog_web"), image);
    assert.equal(await problem(page, "was rolled back").count(), 0);
  }
  await follow(page, "History");
  await confirm(await openDialog(page, "Roll back to 1"), "Roll back");
  await see(page, "swarm-test/web:1 · ");
}

/** The editor would indent typed text. */
async function paste(page, text) {
  const editor = byRole(page, "textbox", "Stack file");
  await editor.press("ControlOrMeta+a");
  await editor.evaluate((element, text) => {
    const clipboardData = new DataTransfer();
    clipboardData.setData("text/plain", text);
    element.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true, cancelable: true }));
  }, text);
}
