// The actions that deploy a stack, return to a revision, and end a canary.

import { fetchSummary } from "../api/connection.svelte";
import { fetchDiff, stackPath, type StackPlan } from "../api/deployments";
import { request, withParams } from "../api/http";
import { STACK_LABEL, type ServiceSpec } from "../api/objects";
import type { ServiceRow } from "../api/summaries";
import { count } from "../lib/format";
import { pathTo } from "../lib/router.svelte";
import type { Action } from "./action.svelte";
import type { Draft } from "./draft.svelte";
import { command, diffSpecs, flags, updateSpec } from "./edit";
import { inspect, resolveImage } from "./services";

/** The manager refuses the deployment if the stack has changed since the plan. */
export async function deployStack(draft: Draft): Promise<Action> {
  const { name, prunes, rollsBackStack } = draft;
  const { Stack, Source, Diagnostics } = await draft.convert();
  if (!Stack) throw new Error(Diagnostics.find(({ IsError }) => IsError)?.Message);
  const specs = Stack.Services.map(({ Spec }) => Spec);
  const warnings = [...Diagnostics.map(({ Message }) => Message), ...(await pinImages(name, specs))];
  const body = { Stack, Prune: prunes, Rollback: rollsBackStack ? "stack" : "service", Source };
  const plan = await request<StackPlan>("POST", stackPath(name, "plan"), body);
  return {
    title: `Deploy ${name}`,
    verb: "Deploy",
    preview: () => ({
      ...previewPlan(plan, "The managers carry out the deployment, also if you close this page.", warnings),
      command: command(
        "stack deploy -c FILE --resolve-image changed",
        prunes ? "--prune" : [],
        flags("--rollback", rollsBackStack ? "stack" : ""),
        name,
      ),
      async apply() {
        await request("POST", stackPath(name, "deploy"), { ...body, Base: plan.Base });
        draft.markDeployed();
        return { path: pathTo("stacks", name) };
      },
    }),
  };
}

/** An empty plan can be confirmed too: it stores the text, or ends a deployment that runs or has failed. */
function previewPlan({ Changes, Errors, Warnings }: StackPlan, effect: string, warnings: string[] = []) {
  return {
    objects: Changes.length ? Changes : undefined,
    effect: Errors.length ? "" : Changes.length ? effect : "No object changes.",
    refusal: Errors.join("\n"),
    warning: [...new Set([...Warnings, ...warnings])].join("\n"),
  };
}

/**
 * Returns the warnings. An unchanged tag keeps its deployed digest, so that an edit of one service replaces no other, even if its registry
 * needs a login. The `platform` of the file takes precedence over those of the image.
 */
async function pinImages(stack: string, specs: ServiceSpec[]): Promise<string[]> {
  const filters = JSON.stringify({ label: [`${STACK_LABEL}=${stack}`] });
  const deployed = await request<{ Spec: ServiceSpec }[]>("GET", withParams("/services", { filters }));
  const images = new Map<string, Awaited<ReturnType<typeof resolveImage>>>();
  // The manager has given each service with `build:` its deployed image.
  for (const spec of specs.filter(({ Labels }) => !Labels?.["swarm.built"])) {
    const container = spec.TaskTemplate.ContainerSpec;
    const placement = (spec.TaskTemplate.Placement ??= {});
    const chosen = placement.Platforms;
    const old = deployed.find(({ Spec }) => Spec.Name === spec.Name)?.Spec.TaskTemplate;
    if (old && hasImage(old.ContainerSpec.Image, container.Image)) {
      container.Image = old.ContainerSpec.Image;
      placement.Platforms = old.Placement?.Platforms;
    } else {
      if (!images.has(container.Image)) images.set(container.Image, await resolveImage(container.Image));
      images.get(container.Image)!.pin(spec);
    }
    if (chosen?.length) placement.Platforms = chosen;
  }
  return [...images.values()].flatMap(({ warnings }) => warnings);
}

const hasImage = (pinned: string, image: string) => pinned === image || [image, `${image}:latest`].includes(pinned.split("@")[0]);

export async function restoreStack(stack: string, to: number): Promise<Action> {
  const path = stackPath(stack, "rollback");
  const plan = await request<StackPlan>("POST", withParams(path, { to, "dry-run": 1 }));
  return {
    title: `Roll ${stack} back to revision ${to}`,
    verb: "Roll back",
    preview: () => ({
      ...previewPlan(plan, "The numbers of replicas stay. No migration runs, and none is undone."),
      command: command(`stack rollback --to ${to}`, stack),
      apply: () => request("POST", withParams(path, { to, base: plan.Base })).then(() => ({ path: pathTo("stacks", stack) })),
    }),
  };
}

export async function restoreService(service: string, to: number): Promise<Action> {
  const { ID, Version } = await inspect({ ID: encodeURIComponent(service) });
  const objects = await fetchDiff("service", ID, (await fetchSummary("history", { service: ID })).Rows[0].Number, to);
  return {
    title: `Roll ${service} back to revision ${to}`,
    verb: "Roll back",
    preview: () => ({
      objects,
      effect: "The number of replicas stays. The rollback policy of that revision replaces the tasks.",
      command: command(`service rollback --to ${to}`, service),
      apply: () => request("POST", withParams(`/swarm/services/${ID}/rollback`, { to, version: Version.Index })),
    }),
  };
}

export async function endCanary(row: ServiceRow, decision: "promote" | "rollback"): Promise<Action> {
  const service = await inspect(row);
  const { Canary: status } = await fetchSummary("service", { service: row.ID });
  if (!status || !service.PreviousSpec) throw new Error(`The canary of ${row.Name} has ended.`);
  const promotes = decision === "promote";
  // During a canary, the previous spec is the stable one.
  const changes = promotes ? diffSpecs(service.PreviousSpec, service.Spec) : diffSpecs(service.Spec, service.PreviousSpec);
  const verb = promotes ? "Promote" : "Roll back";
  return {
    title: `${verb} the canary of ${row.Name}`,
    verb,
    preview: () => ({
      changes: changes.length ? changes : [{ name: "Secrets or configs", note: "Only their versions differ." }],
      effect: promotes
        ? `The new version replaces ${count(status.Stable.Desired, "stable task")}, as the update policy allows.`
        : `This stops ${count(status.Canary.Desired, "task")} of the new version. The stable tasks keep running.`,
      warning: promotes && status.Canary.Running < status.Canary.Desired ? "Not all tasks of the new version run." : "",
      command: command(`service ${decision}`, row.Name),
      apply: () =>
        promotes
          ? request("POST", withParams(`/swarm/services/${row.ID}/promote`, { version: service.Version.Index }))
          : updateSpec("service", service, () => {}, { rollback: "previous" }),
    }),
  };
}
