// Turns the repair of a problem into its action. The manager has chosen it, and has checked the user's rights.

import { fetchSummary } from "../api/connection.svelte";
import type { Repair } from "../api/schema";
import type { Action } from "./action.svelte";
import { restoreStack } from "./deployments";
import { removeService, restart, rollBack } from "./services";
import { controlJob } from "./workloads";

export async function repairAction({ Action: action, Name, Revision }: Repair): Promise<Action> {
  const fetchService = () => fetchSummary("service", { service: Name });
  switch (action) {
    case "roll-back-stack":
      return restoreStack(Name, Revision!);
    case "roll-back-service":
      return rollBack(Name);
    case "restart-service":
      return restart(await fetchService());
    case "run-job":
      return controlJob(await fetchService(), "Run");
    case "remove-service":
      return removeService(await fetchService());
    case "edit-stack":
      throw new Error("The editor is a page, and has no dialog.");
  }
}
