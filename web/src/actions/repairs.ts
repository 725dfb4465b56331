// Turns the repair of a problem into its action. The manager has chosen it, and has checked the user's rights.

import { fetchSummary } from "../api/connection.svelte";
import { call } from "../api/http";
import type { Repair } from "../api/schema";
import type { Action } from "./action.svelte";
import { acceptLoss, restoreNode, restoreVolume, runBackup, verifyBackups } from "./backups";
import { restoreStack } from "./deployments";
import { activate, changeRole, removeNode } from "./nodes";
import { updatePayload } from "./objects";
import { changeImage, removeService, restart, rollBack, scale } from "./services";
import { resumeUser } from "./users";
import { cancelMove, forgetVolume, moveVolume } from "./volumes";
import { changePlacement, controlJob } from "./workloads";

export async function repairAction({ Action: action, Name, Revision, Node, Target }: Repair): Promise<Action> {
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
    case "scale-service":
      return scale(await fetchService());
    case "change-image":
      return changeImage(await fetchService());
    case "change-placement":
      return changePlacement(await fetchService());
    case "update-secret":
      return updatePayload("secret", await fetchSecret(Name));
    case "activate-node":
      return activate(await fetchSummary("node", { node: Node!.ID }));
    case "demote-node":
      return demote(Node!.ID);
    case "remove-node":
      return removeNode(await fetchDownNode(Node!.ID));
    case "restore-node":
      await fetchDownNode(Node!.ID);
      return restoreNode({ Node: Node! });
    case "restore-volume":
      return restoreVolume(await fetchBackup(Name, Node?.ID));
    case "move-volume":
      return moveVolume({ Name, Node: Node! }, Target?.Name);
    case "cancel-move":
      return cancelMove(await fetchMove(Name));
    case "forget-volume":
      return forgetVolume(await fetchCopy(Name, Node!.ID));
    case "run-backup":
      return runBackup(Name);
    case "verify-backup":
      return verifyBackups(Name);
    case "accept-backup-size":
      return acceptLoss(await fetchBackup(Name, Node?.ID));
    case "resume-user":
      return resumeUser(await call("get", "/swarm/users/{id}", { id: Name }));
    case "edit-stack":
      throw new Error("The editor is a page, and has no dialog.");
  }
}

/** The object may have changed since the page listed its problem. */
function expectFound<T>(found: T | undefined, subject: string): T {
  if (!found) throw new Error(`${subject} was not found.`);
  return found;
}

/** The dialog of a removal would otherwise force a node out that has just returned. */
async function fetchDownNode(id: string) {
  const node = await fetchSummary("node", { node: id });
  if (node.State !== "down") throw new Error(`${node.Name} is no longer down.`);
  return node;
}

async function demote(id: string) {
  const node = await fetchDownNode(id);
  if (node.Role === "worker") throw new Error(`${node.Name} is already a worker.`);
  return changeRole(node);
}

async function fetchSecret(name: string) {
  const { Rows } = await fetchSummary("secrets", { search: name, limit: 200 });
  const secret = Rows.find((row) => row.Name === name);
  return expectFound(secret, `The secret ${name}`);
}

async function fetchCopy(name: string, node: string) {
  const { Rows } = await fetchSummary("volumes", { search: name, limit: 200 });
  const copy = Rows.find((row) => row.Name === name && row.Node.ID === node);
  return expectFound(copy, `The copy of ${name}`);
}

async function fetchMove(name: string) {
  const moves = await call("get", "/swarm/volume-moves");
  const move = moves.find(({ Volumes, Phase }) => Volumes.includes(name) && Phase !== "completed" && Phase !== "failed");
  return expectFound(move, `A running move of ${name}`);
}

async function fetchBackup(name: string, node?: string) {
  const { Sources } = await call("get", "/swarm/backups", { query: { name } });
  const source = Sources.find(({ ID, Name, NodeID }) => ID && Name === name && (NodeID ?? undefined) === node);
  return expectFound(source, `The backup of ${name}`);
}
