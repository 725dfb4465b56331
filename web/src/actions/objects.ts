// The actions on stacks, networks, secrets and configs.

import { call, request, withParams } from "../api/http";
import { STACK_LABEL, type Versioned } from "../api/objects";
import type { ObjectRow } from "../api/schema";
import { capitalize } from "../lib/format";
import { pathTo } from "../lib/router.svelte";
import type { Action } from "./action.svelte";
import { command, encodeBase64, flags, inStack, pairs, stackField, updateSpec } from "./edit";

export function createNetwork(): Action {
  return {
    title: "New network",
    verb: "Create",
    fields: {
      name: { label: "Name" },
      stack: stackField(),
      traffic: { label: "Traffic between hosts", value: "plain", options: ["plain", "encrypted"] },
    },
    preview({ name, stack, traffic }) {
      const { Name, Labels } = inStack(stack, name);
      const Options = traffic === "encrypted" ? { encrypted: "" } : {};
      return {
        changes: [{ name: "Network", to: Name }],
        effect: "The services on this network reach each other by name.",
        command: command(
          "network create --driver overlay",
          flags("--opt", ...Object.keys(Options)),
          flags("--label", ...pairs(Labels)),
          Name,
        ),
        apply: () => request("POST", "/networks/create", { Name, Labels, Driver: "overlay", Options }),
      };
    },
  };
}

const encodeText = (text: string) => encodeBase64(new TextEncoder().encode(text));

export function createPayload(kind: "secret" | "config"): Action {
  return {
    title: `New ${kind}`,
    verb: "Create",
    fields: { name: { label: "Name" }, stack: stackField(), data: { label: "Value", type: "lines" } },
    preview({ name, stack, data }) {
      const { Name, Labels } = inStack(stack, name);
      return {
        changes: [{ name: capitalize(kind), to: Name }],
        effect: `Services can mount it as a file.${kind === "secret" ? " The API never shows its value again." : ""}`,
        command: command(`${kind} create`, flags("--label", ...pairs(Labels)), Name, "FILE"),
        apply: () => request("POST", `/${kind}s/create`, { Name, Labels, Data: encodeText(data) }),
      };
    },
  };
}

export async function updatePayload(kind: "secret" | "config", { ID, Name, UsedBy }: ObjectRow): Promise<Action> {
  const stored = await request<Versioned<{ Data?: string }>>("GET", `/${kind}s/${ID}`);
  return {
    title: `Update ${Name}`,
    verb: "Update",
    fields: { data: { label: "New value", type: "lines" } },
    preview: ({ data }) => ({
      effect: `A different value becomes a new version. ${
        UsedBy.Total
          ? "Each service that uses it replaces its tasks, reloads the file or stays pinned, as its labels say."
          : "No service uses it."
      }`,
      command: command(`${kind} update`, Name, "FILE"),
      apply: () => updateSpec(kind, stored, (spec) => (spec.Data = encodeText(data)), { follow: "true" }),
    }),
  };
}

export function removeObject(kind: "network" | "secret" | "config", { ID, Name }: { ID: string; Name: string }): Action {
  return {
    title: `Remove ${Name}`,
    verb: "Remove",
    isDestructive: true,
    preview: () => ({
      changes: [{ name: capitalize(kind), from: Name }],
      effect: `No service uses this ${kind}.`,
      warning: kind === "network" ? "" : "Its value is lost.",
      command: command(`${kind} rm`, Name),
      apply: () => request("DELETE", `/${kind}s/${ID}`),
    }),
  };
}

export async function removeStack(stack: string): Promise<Action> {
  type Listed = { Spec: { Name: string } } | { Name: string };
  const filters = JSON.stringify({ label: [`${STACK_LABEL}=${stack}`] });
  const list = async (kind: string) => {
    const listed = await request<Listed[]>("GET", withParams(`/${kind}s`, { filters }));
    return listed.map((one) => ({ name: capitalize(kind), from: "Spec" in one ? one.Spec.Name : one.Name }));
  };
  const changes = (await Promise.all(["service", "secret", "config", "network"].map(list))).flat();
  return {
    title: `Remove the stack ${stack}`,
    verb: "Remove",
    isDestructive: true,
    preview: () => ({
      changes,
      effect: "All its tasks stop. Named volumes, grants and the quota stay.",
      warning: "Its history and the values of its secrets are lost, so it cannot be rolled back.",
      command: command("stack rm", stack),
      apply: () => call("post", "/swarm/stacks/{id}/remove", { id: stack }).then(() => ({ path: pathTo("stacks") })),
    }),
  };
}
