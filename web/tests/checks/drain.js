import { createService, runningTasks, swarm } from "../cluster.js";
import { byRole, confirm, follow, openDialog, press, see } from "../page.js";

export default async function ({ logIn, checkAccessibility }) {
  await createService("mover", "swarm-test/sleep");
  const [{ Node: node }] = await runningTasks("mover", 1);
  await createService("pinned", `--constraint node.hostname==${node} swarm-test/sleep`);
  const page = await logIn();
  const card = byRole(page, "article", node);
  await follow(page, "Cluster map");
  await card.getByTitle("mover.1: running").waitFor();
  await card.getByTitle("pinned.1: running").waitFor();

  await follow(card, node);
  const dialog = await openDialog(page, "Drain");
  await see(dialog, new RegExp(`mover.1\\s*${node}\\s*→\\s*h\\d`));
  await see(dialog, "1 task will find no other node.");
  await see(dialog, `swarm node update --availability drain ${node}`);
  await checkAccessibility(page);
  await confirm(dialog, "Drain");

  await follow(page, "Cluster map");
  await see(card, "Drained");
  await see(card, "No tasks");
  await page.getByTitle("mover.1: running").waitFor();

  await follow(card, node);
  await confirm(await openDialog(page, "Activate"), "Activate");
  await page.getByRole("row", { name: /pinned.1.*Running/ }).waitFor();

  await follow(page, "Nodes");
  await press(await openDialog(page, "Add a node"), "Show the join command");
  await see(dialog, `swarm join --token ${await swarm("join-token --quiet worker")}`);
}
