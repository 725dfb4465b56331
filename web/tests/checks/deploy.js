import assert from "node:assert/strict";
import { swarm } from "../cluster.js";
import { byRole, confirm, follow, openDialog, press, see } from "../page.js";

const inspect = async () => JSON.parse(await swarm("service inspect site"))[0].Spec;

export default async function ({ logIn, checkAccessibility }) {
  const page = await logIn();
  await follow(page, "Services");
  const dialog = await openDialog(page, "New service", { Name: "site", Image: "swarm-test/web:1", Environment: "COLOUR=blue" });
  await see(dialog, "swarm service create --name site --replicas 1 --env COLOUR=blue swarm-test/web:1");
  await checkAccessibility(page);
  await confirm(dialog, "Deploy");
  await see(page, "swarm-test/web:1 · 1 of 1 task");

  await openDialog(page, "Image", { Image: "swarm-test/web:2" });
  await see(dialog, "The service is unavailable until a new task runs.");
  await confirm(dialog, "Update");
  await page.getByRole("row", { name: /web:2.*Running/ }).waitFor();

  await openDialog(page, "Roll back");
  await see(dialog, /web:2\S*\s+→\s+\S*web:1/);
  await see(dialog, "Roll site back to revision 1");
  await see(dialog, "swarm service rollback site");
  await confirm(dialog, "Roll back");
  await page.getByRole("row", { name: /web:1.*Running/ }).waitFor();
  await byRole(page, "button", "Roll back").waitFor({ state: "detached" });
  await press(page, /\d earlier/);
  await page.getByRole("row", { name: /web:2.*Stopped/ }).waitFor();

  await openDialog(page, "Scale", { Replicas: "3" });
  await see(dialog, "This starts 2 tasks.");
  await see(dialog, "swarm service scale site=3");
  assert.equal((await inspect()).Mode.Replicated.Replicas, 1);
  await confirm(dialog, "Scale");
  await see(page, "swarm-test/web:1 · 3 of 3 tasks");

  await openDialog(page, "Environment", { "NAME=VALUE": "COLOUR=red" });
  await see(dialog, "blue → red");
  await confirm(dialog, "Update");
  await confirm(await openDialog(page, "Restart"), "Restart");
  const { ContainerSpec, ForceUpdate } = (await inspect()).TaskTemplate;
  assert.deepEqual([ContainerSpec.Env, ForceUpdate], [["COLOUR=red"], 1]);

  await confirm(await openDialog(page, "Remove"), "Remove");
  await see(page, "No services");
}
