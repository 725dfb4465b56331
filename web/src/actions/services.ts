import { split } from "shlex";
import { can, fetchSummary } from "../api/connection.svelte";
import { call, hasStatus, messageOf, request, withParams } from "../api/http";
import { STACK_LABEL, type Platform, type ServiceSpec, type Versioned } from "../api/objects";
import type { ServiceRow } from "../api/schema";
import { count } from "../lib/format";
import { pathTo } from "../lib/router.svelte";
import type { Action, Outcome } from "./action.svelte";
import { command, flags, inStack, pairEditor, pairs, parseCount, parsePairs, planUpdate, stackField, updateSpec } from "./edit";

export const inspect = (row: { ID: string }) => request<Versioned<ServiceSpec>>("GET", `/services/${row.ID}`);

const planAndApply = (...update: Parameters<typeof planUpdate>) => ({
  fetchPlan: () => planUpdate(...update),
  apply: () => updateSpec("service", ...update),
});

export async function scale(row: ServiceRow): Promise<Action> {
  const service = await inspect(row);
  const from = service.Spec.Mode.Replicated!.Replicas;
  return {
    title: `Scale ${row.Name}`,
    verb: "Scale",
    fields: { replicas: { label: "Replicas", type: "number", value: `${from}` } },
    preview({ replicas }) {
      const to = parseCount(replicas);
      if (row.Controller === "autoscaled" && from && to) throw new Error("The load decides the count. Enter 0 to stop the service.");
      return {
        changes: to === from ? [] : [{ name: "Replicas", from: `${from}`, to: `${to}` }],
        effect: `This ${to > from ? "starts" : "stops"} ${count(Math.abs(to - from), "task")}.`,
        warning: to ? undefined : "The service is unavailable until it is scaled up again.",
        command: command("service scale", `${row.Name}=${to}`),
        apply: () => updateSpec("service", service, (spec) => (spec.Mode.Replicated = { Replicas: to })),
      };
    },
  };
}

export async function restart(row: ServiceRow): Promise<Action> {
  const service = await inspect(row);
  return {
    title: `Restart ${row.Name}`,
    verb: "Restart",
    preview: () => ({
      command: command("service update --force", row.Name),
      ...planAndApply(service, ({ TaskTemplate }) => (TaskTemplate.ForceUpdate = (TaskTemplate.ForceUpdate ?? 0) + 1)),
    }),
  };
}

/** Returns the digest and the platforms that an image has in its registry. */
export async function queryDistribution(image: string, stack?: string) {
  type Distribution = { Descriptor: { digest: string }; Platforms: { architecture: string; os: string }[] | null };
  const found = await request<Distribution>("GET", withParams(`/distribution/${encodeURIComponent(image)}/json`, { stack }));
  // Nodes report the variants of `arm` under other names.
  const runnable = (found.Platforms ?? []).filter(({ os }) => os !== "unknown");
  const Platforms = runnable.map(({ architecture, os }) => ({ Architecture: architecture === "arm" ? "" : architecture, OS: os }));
  return { Digest: found.Descriptor.digest, Platforms };
}

/** Pins a tag to its digest and its platforms, as the command line does, so that all nodes run the same image. */
export async function resolveImage(image: string, stack?: string) {
  const warnings: string[] = [];
  let pinned = /[:@][^/]*$/.test(image) ? image : `${image}:latest`;
  let platforms: Platform[] = [];
  try {
    const found = await queryDistribution(pinned, stack);
    if (!image.includes("@")) pinned += `@${found.Digest}`;
    platforms = found.Platforms;
  } catch (error) {
    if (hasStatus(error, 0, 400)) throw error;
    if (!image.includes("@"))
      warnings.push(`The digest of ${pinned} is unknown, so each node resolves the tag itself: ${messageOf(error)}`);
  }
  const pin = ({ TaskTemplate }: ServiceSpec) => {
    TaskTemplate.ContainerSpec.Image = pinned;
    if (platforms.length) (TaskTemplate.Placement ??= {}).Platforms = platforms;
  };
  return { pin, warnings };
}

export async function changeImage(row: ServiceRow): Promise<Action> {
  const service = await inspect(row);
  const [from] = service.Spec.TaskTemplate.ContainerSpec.Image.split("@");
  return {
    title: `Change the image of ${row.Name}`,
    verb: "Update",
    fields: { image: { label: "Image", value: from } },
    preview: ({ image }) => ({
      changes: [{ name: "Image", from, to: image, note: image === from ? "Tasks change only if the tag names another build by now." : "" }],
      fetchPlan: () => planUpdate(service, (spec) => (spec.TaskTemplate.ContainerSpec.Image = image)),
      command: command("service update --image", image, row.Name),
      async apply() {
        const { pin, warnings } = await resolveImage(image, service.Spec.Labels?.[STACK_LABEL]);
        if ([image, `${image}:latest`].includes(from) && warnings.length)
          throw new Error(`The digest of ${image} is unknown, so the service keeps its build.`);
        return { Warnings: warnings.concat((await updateSpec("service", service, pin))?.Warnings ?? []) };
      },
    }),
  };
}

export async function changeEnvironment(row: ServiceRow): Promise<Action> {
  const service = await inspect(row);
  const editor = pairEditor(service.Spec.TaskTemplate.ContainerSpec.Env ?? [], "env");
  return {
    title: `Change the environment of ${row.Name}`,
    verb: "Update",
    fields: { env: editor.field },
    preview({ env }) {
      const edit = editor.read(env);
      return {
        changes: edit.changes,
        command: command("service update", edit.flags, row.Name),
        ...planAndApply(service, (spec) => (spec.TaskTemplate.ContainerSpec.Env = edit.pairs)),
      };
    },
  };
}

/** The manager chooses the target, and the request that reaches it. */
export async function rollBack(name: string): Promise<Action> {
  const service = await inspect({ ID: encodeURIComponent(name) });
  const id = service.ID;
  const { Method, Revision } = await call("get", "/swarm/services/{id}/rollback-target", { id });
  const target = Revision ? `revision ${Revision}` : "its previous version";
  if (Method === "stay") throw new Error(`${name} is already rolled back to ${target}.`);
  const restore = () => call("post", "/swarm/services/{id}/rollback", { id, query: { version: service.Version.Index } });
  const compare = async () => {
    const from = (await fetchSummary("history", { service: id })).Rows[0].Number;
    return { objects: await call("get", "/swarm/services/{id}/diff", { id, query: { from, to: Revision ?? undefined } }) };
  };
  const methods = {
    previous: planAndApply(service, () => {}, { rollback: "previous" }),
    restore: { effect: "The number of replicas stays.", fetchPlan: compare, apply: restore },
    resume: { effect: "This continues the paused rollback.", apply: restore },
  };
  const steps = methods[Method];
  return {
    title: `Roll ${name} back to ${target}`,
    verb: "Roll back",
    preview: () => ({ command: command("service rollback", name), ...steps }),
  };
}

export function removeService(row: ServiceRow): Action {
  return {
    title: `Remove ${row.Name}`,
    verb: "Remove",
    isDestructive: true,
    preview: () => ({
      changes: [{ name: "Service", from: row.Name }],
      effect: `This removes ${count(row.Desired, "task")} with their logs. Named volumes stay. A volume that the image declares stays for seven days.`,
      warning: "A removed service cannot be rolled back.",
      command: command("service rm", row.Name),
      apply: () => request("DELETE", `/services/${row.ID}`).then(() => ({ path: pathTo("services") })),
    }),
  };
}

export function createService(stack = ""): Action {
  return {
    title: "New service",
    verb: "Deploy",
    fields: {
      name: { label: "Name", placeholder: "web" },
      stack: stackField(stack),
      image: { label: "Image", placeholder: "nginx:1.29" },
      replicas: { label: "Replicas", type: "number", value: "1" },
      route: { label: "HTTPS route", placeholder: "shop.example.com:8080", isOptional: true },
      port: { label: "Published port", placeholder: "8080:80", isOptional: true },
      network: { label: "Network", placeholder: can("cluster") ? "" : "needed without a grant", isOptional: true },
      args: { label: "Command", isOptional: true },
      env: { label: "Environment", type: "lines", placeholder: "NAME=VALUE", isOptional: true },
    },
    preview: previewService,
  };
}

function previewService({ name, stack, image, replicas, route, port, network, args, env }: Record<string, string>) {
  if (port && !/^\d{1,5}:\d{1,5}$/.test(port)) throw new Error("Write the port as PUBLISHED:TARGET, for example 8080:80.");
  const [PublishedPort, TargetPort] = port.split(":").map(Number);
  const { Name, Labels } = inStack(stack, name);
  const container = { Image: image, Args: split(args), Env: parsePairs(env), Labels };
  const spec: ServiceSpec = {
    Name,
    Labels: route ? { ...Labels, "swarm.route": route } : Labels,
    Mode: { Replicated: { Replicas: parseCount(replicas) } },
    TaskTemplate: { ContainerSpec: container, Networks: network ? [{ Target: network }] : [] },
    EndpointSpec: { Ports: port ? [{ PublishedPort, TargetPort }] : [] },
  };
  const options = [
    ["--name", Name, "--replicas", replicas],
    flags("--label", ...pairs(Labels)),
    flags("--container-label", ...pairs(Labels)),
    flags("--route", route),
    flags("--publish", port),
    flags("--network", network),
    flags("--env", ...container.Env),
  ];
  return {
    changes: [{ name: "Service", to: Name }],
    effect: `This starts ${count(Number(replicas), "task")}.`,
    command: command("service create", ...options, image, container.Args),
    async apply() {
      const { pin, warnings } = await resolveImage(image);
      pin(spec);
      const created = await request<Outcome>("POST", "/services/create", spec);
      return { Warnings: warnings.concat(created.Warnings ?? []), path: pathTo("services", Name) };
    },
  };
}
