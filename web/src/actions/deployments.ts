// The actions that deploy a stack, return to a revision, and end a canary.

import { fetchSummary } from "../api/connection.svelte";
import { call, hasStatus, request, withParams } from "../api/http";
import { STACK_LABEL, type ServiceSpec } from "../api/objects";
import type { ImageLookup, NodeImage, ServiceRow, StackPlan } from "../api/schema";
import { count } from "../lib/format";
import { pathTo } from "../lib/router.svelte";
import type { Action, Change } from "./action.svelte";
import type { Draft } from "./draft.svelte";
import { command, planUpdate, flags, updateSpec } from "./edit";
import { inspect, queryDistribution, resolveImage } from "./services";

/** The manager refuses the deployment if the stack has changed since the plan. */
export async function deployStack(draft: Draft): Promise<Action> {
  const { name, prunes, rollsBackStack } = draft;
  const { Stack, Source, Diagnostics } = await draft.convert();
  if (!Stack) throw new Error(Diagnostics.find(({ IsError }) => IsError)?.Message);
  let specs = Stack.Services.map(({ Spec }) => Spec as unknown as ServiceSpec);
  // The manager has given each service with `build:` its deployed image.
  specs = specs.filter(({ Labels }) => !Labels?.["swarm.built"]);
  // The manager chooses the digests for the tags of a Compose project.
  if (Stack.Project) {
    const tags = new Set(specs.map(imageOf).filter((image) => !image.includes("@")));
    const lookups = await Promise.all([...tags].map(async (tag) => [tag, await lookUpTag(tag, name)] as const));
    Stack.Project.ImageLookups = Object.fromEntries(lookups);
    specs = specs.filter((spec) => !tags.has(imageOf(spec)));
  }
  const warnings = [...Diagnostics.map(({ Message }) => Message), ...(await pinImages(name, specs))];
  if (draft.foreignAuthor) warnings.unshift(`The text comes from ${draft.foreignAuthor}, and you deploy it with your own rights.`);
  const body = { Stack, Prune: prunes, Rollback: rollsBackStack ? "stack" : "service", Source } as const;
  const plan = await call("post", "/swarm/stacks/{id}/plan", { id: name, body });
  const planWithValues = () => call("post", "/swarm/stacks/{id}/plan", { id: name, query: { "show-values": true }, body });
  return {
    title: `Deploy ${name}`,
    verb: "Deploy",
    preview: () => ({
      ...previewPlan(plan, "The managers carry out the deployment, also if you close this page.", warnings),
      fetchValues: async () => (await planWithValues()).Changes,
      command: command(
        "stack deploy -c FILE --resolve-image changed",
        prunes ? "--prune" : [],
        flags("--rollback", rollsBackStack ? "stack" : ""),
        name,
      ),
      async apply() {
        await call("post", "/swarm/stacks/{id}/deploy", { id: name, body: { ...body, Base: plan.Base } });
        draft.markDeployed();
        return { path: pathTo("stacks", name) };
      },
    }),
  };
}

/** An empty plan can be confirmed too: it stores the text, or ends a deployment that runs or has failed. */
function previewPlan({ Changes, Errors, Notes, Warnings }: StackPlan, effect: string, warnings: string[] = []) {
  return {
    objects: Changes.length ? Changes : undefined,
    effect: Errors.length ? "" : Changes.length ? effect : "No object changes.",
    refusal: Errors.join("\n"),
    notes: Notes,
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
  for (const spec of specs) {
    const container = spec.TaskTemplate.ContainerSpec;
    const placement = (spec.TaskTemplate.Placement ??= {});
    const chosen = placement.Platforms;
    const old = deployed.find(({ Spec }) => Spec.Name === spec.Name)?.Spec.TaskTemplate;
    if (old && hasImage(old.ContainerSpec.Image, container.Image)) {
      container.Image = old.ContainerSpec.Image;
      placement.Platforms = old.Placement?.Platforms;
    } else {
      if (!images.has(container.Image)) images.set(container.Image, await resolveImage(container.Image, stack));
      images.get(container.Image)!.pin(spec);
    }
    if (chosen?.length) placement.Platforms = chosen;
  }
  return [...images.values()].flatMap(({ warnings }) => warnings);
}

/** Says what a tag names in its registry and on the nodes. The plan reports the effect of a registry that has failed. */
async function lookUpTag(tag: string, stack: string): Promise<ImageLookup> {
  const asMissing = (error: unknown) => {
    if (hasStatus(error, 0, 400)) throw error;
    return null;
  };
  const path = withParams(`/distribution/${encodeURIComponent(tag)}/json`, { stack, "nodes-only": "1" });
  const Nodes = await request<NodeImage | null>("GET", path).catch((error: unknown) => {
    // The plan explains a missing grant. After a failed search it would keep an old build.
    if (hasStatus(error, 403)) return null;
    throw error;
  });
  return { Nodes, Registry: await queryDistribution(tag, stack).catch(asMissing) };
}

const imageOf = (spec: ServiceSpec) => spec.TaskTemplate.ContainerSpec.Image;

const hasImage = (pinned: string, image: string) => pinned === image || [image, `${image}:latest`].includes(pinned.split("@")[0]);

export async function restoreStack(stack: string, to: number): Promise<Action> {
  const rollBack = (query: object) => call("post", "/swarm/stacks/{id}/rollback", { id: stack, query: { to, ...query } });
  const fetchPlan = async (showsValues: boolean) => (await rollBack({ "dry-run": true, "show-values": showsValues })) as StackPlan;
  const plan = await fetchPlan(false);
  return {
    title: `Roll ${stack} back to revision ${to}`,
    verb: "Roll back",
    preview: () => ({
      ...previewPlan(plan, "The numbers of replicas stay. No migration runs, and none is undone."),
      fetchValues: async () => (await fetchPlan(true)).Changes,
      command: command(`stack rollback --to ${to}`, stack),
      apply: () => rollBack({ base: plan.Base }).then(() => ({ path: pathTo("stacks", stack) })),
    }),
  };
}

export async function restoreService(service: string, to: number): Promise<Action> {
  const { ID, Version } = await inspect({ ID: encodeURIComponent(service) });
  const from = (await fetchSummary("history", { service: ID })).Rows[0].Number;
  const objects = await call("get", "/swarm/services/{id}/diff", { id: ID, query: { from, to } });
  return {
    title: `Roll ${service} back to revision ${to}`,
    verb: "Roll back",
    preview: () => ({
      objects,
      effect: "The number of replicas stays. The rollback policy of that revision replaces the tasks.",
      command: command(`service rollback --to ${to}`, service),
      apply: () => call("post", "/swarm/services/{id}/rollback", { id: ID, query: { to, version: Version.Index } }),
    }),
  };
}

export async function endCanary(row: ServiceRow, decision: "promote" | "rollback"): Promise<Action> {
  const service = await inspect(row);
  const { Canary: status } = await fetchSummary("service", { service: row.ID });
  if (!status || !service.PreviousSpec) throw new Error(`The canary of ${row.Name} has ended.`);
  const promotes = decision === "promote";
  // A promotion makes the changes that a rollback would undo.
  const orient = (change: Change) => (promotes ? { ...change, from: change.to, to: change.from } : change);
  const verb = promotes ? "Promote" : "Roll back";
  return {
    title: `${verb} the canary of ${row.Name}`,
    verb,
    preview: () => ({
      fetchPlan: async () => ({ changes: (await planUpdate(service, () => {}, { rollback: "previous" })).changes.map(orient) }),
      effect: promotes
        ? `The new version replaces ${count(status.Stable.Desired, "stable task")}, as the update policy allows.`
        : `This stops ${count(status.Canary.Desired, "task")} of the new version. The stable tasks keep running.`,
      warning: promotes && status.Canary.Running < status.Canary.Desired ? "Not all tasks of the new version run." : "",
      command: command(`service ${decision}`, row.Name),
      apply: () =>
        promotes
          ? call("post", "/swarm/services/{id}/promote", { id: row.ID, query: { version: service.Version.Index } })
          : updateSpec("service", service, () => {}, { rollback: "previous" }),
    }),
  };
}
