import { until, visit } from "../browser.js";
import { HOSTS, createService, findLeader, swarm, whileCutOff, whileManagerIsDead } from "../cluster.js";
import { byRole, confirm, openDialog, problem, see } from "../page.js";

export default async function ({ logIn, checkAccessibility }) {
  const leader = await findLeader();
  const follower = HOSTS.find((host) => host !== leader);
  await createService("steady", `--constraint node.hostname==${follower} swarm-test/sleep`);
  const onLeader = await logIn({ host: leader });
  const onFollower = await logIn({ host: follower });
  await visit(onLeader, "services/steady");
  await see(onLeader, "· 1 of 1 task");

  await whileCutOff(leader, async () => {
    await see(onLeader.getByRole("alert"), `No quorum: ${leader}`);
    await see(onLeader, "· 1 of 1 task");
    await checkAccessibility(onLeader);

    await problem(onFollower, `${leader} is down`).first().waitFor();
    await byRole(onFollower, "link", "Managers reachable 2 of 3").waitFor();
    await visit(onFollower, "services/steady");
    await confirm(await openDialog(onFollower, "Scale", { Replicas: "2" }), "Scale");
    await see(onFollower, "· 2 of 2 tasks");
  });
  await see(onLeader, "· 2 of 2 tasks");
  await onLeader.getByRole("alert").waitFor({ state: "detached" });

  await whileManagerIsDead(follower, async () => {
    await see(onFollower.getByRole("alert"), `Reconnecting to ${follower}`);
    await until("a leader that takes the write", () => swarm("service scale --detach steady=1", { host: leader }));
  });
  await see(onFollower, "· 1 of 1 task");
  await onFollower.getByRole("alert").waitFor({ state: "detached" });
}
