import { visit } from "../browser.js";
import { createService, swarm } from "../cluster.js";
import { follow, problem, see } from "../page.js";

export default async function ({ logIn, checkAccessibility }) {
  const page = await logIn();
  await createService("crash", "--restart-delay 1h swarm-test/exit 0 3");
  await createService("huge", "--reserve-memory 100000G swarm-test/sleep");
  await createService("kept", "--label swarm.restart=in-place --restart-delay 1h swarm-test/exit 0 4");
  await see(problem(page, "huge runs 0 of 1 task"), /memory|resources/);
  await see(problem(page, "crash runs 0 of 1 task"), "code 3");
  await see(problem(page, "huge runs 0 of 1 task"), "swarm service update --reserve-cpu CPUS --reserve-memory BYTES huge");
  await checkAccessibility(page);

  await follow(problem(page, "crash runs"), "Show log");
  await see(page.getByRole("log"), "ending in 0 s with code 3");
  await follow(page, "Cluster map");
  await see(page.getByRole("article").filter({ hasText: "Waiting for a node" }), "huge.1");
  await checkAccessibility(page);

  await visit(page, "services/kept");
  await see(page.getByRole("row").filter({ hasText: "1 restart" }), "code 4");
  await checkAccessibility(page);

  await visit(page, "");
  await swarm("service rm crash huge kept");
  await problem(page, /crash|huge|kept/)
    .first()
    .waitFor({ state: "detached" });
}
