import { createService, runningTasks, swarm } from "../cluster.js";
import { byRole, confirm, follow, openDialog, see } from "../page.js";

async function openService(page, name) {
  await follow(page.getByRole("navigation").first(), "Services");
  await follow(page, name);
}

export default async function ({ logIn, checkAccessibility }) {
  await createService("backup", "--schedule @yearly --entrypoint true swarm-test/sleep");
  await createService("store", "--sticky-volumes --label swarm.backup.max-freeze=60s --mount src=ledger,dst=/data swarm-test/sleep");
  await createService("elastic", "swarm-test/sleep");
  const page = await logIn();

  await openService(page, "backup");
  await confirm(await openDialog(page, "Suspend"), "Suspend");
  await byRole(page, "button", "Resume").waitFor();
  await confirm(await openDialog(page, "Run now"), "Run");
  await page.getByRole("row", { name: /by hand.*Succeeded.*exit 0/ }).waitFor();
  await checkAccessibility(page);

  await openService(page, "elastic");
  await follow(page, "Configuration");
  const dialog = await openDialog(page, "Autoscaling", { Policy: "min=2,max=3,memory=1G" });
  await see(dialog, "swarm service update --autoscale=min=2,max=3,memory=1G elastic");
  await confirm(dialog, "Update");
  await openService(page, "elastic");
  await see(page, "Between 2 and 3");
  await see(page, "2 of 2 tasks");

  const [{ Node: source }] = await runningTasks("store", 1);
  await openService(page, "store");
  await see(page, `on ${source}, sticky`);
  await follow(page, "ledger");
  await confirm(await openDialog(page, "Move"), "Move");
  await see(byRole(page, "region", "Moves"), "Moved");
  await page.getByRole("row", { name: new RegExp(`Kept copy.*${source}`) }).waitFor();
  await checkAccessibility(page);
  await confirm(await openDialog(page, "Remove"), "Remove");
  await page.getByText("Kept copy").waitFor({ state: "detached" });

  await swarm(`backup enable file://${process.env.HOME}/backups --key-file ${process.env.HOME}/backup.key --schedule @yearly --detach`);
  await follow(page, "Backups");
  await confirm(await openDialog(page, "Back up now"), "Back up");
  await page
    .getByRole("row", { name: /^state.*Saved/ })
    .first()
    .waitFor();
  await confirm(await openDialog(page, "Restore", { "As a new volume": "old-ledger" }), "Restore");
  await see(byRole(page, "region", "Restores"), "Restored");
  await checkAccessibility(page);
  await swarm("backup disable");
}
