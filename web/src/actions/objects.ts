// The actions on stacks, networks, secrets and configs.

import { hasStatus, messageOf, request, withParams } from "../api/http";
import { STACK_LABEL } from "../api/objects";
import { capitalize } from "../lib/format";
import { pathTo } from "../lib/router.svelte";
import type { Action } from "./action.svelte";
import { command, flags, inStack, pairs, stackField } from "./edit";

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

export function createPayload(kind: "secret" | "config"): Action {
  return {
    title: `New ${kind}`,
    verb: "Create",
    fields: { name: { label: "Name" }, stack: stackField(), data: { label: "Value", type: "lines" } },
    preview({ name, stack, data }) {
      const { Name, Labels } = inStack(stack, name);
      const encode = () => btoa(Array.from(new TextEncoder().encode(data), (byte) => String.fromCharCode(byte)).join(""));
      return {
        changes: [{ name: capitalize(kind), to: Name }],
        effect: `Services can mount it as a file.${kind === "secret" ? " The API never shows its value again." : ""}`,
        command: command(`${kind} create`, flags("--label", ...pairs(Labels)), Name, "FILE"),
        apply: () => request("POST", `/${kind}s/create`, { Name, Labels, Data: encode() }),
      };
    },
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

/** Removes exactly the objects that the preview lists. After a failure, confirming again removes the rest. */
export async function removeStack(stack: string): Promise<Action> {
  type Listed = { ID: string; Spec: { Name: string } } | { Id: string; Name: string };
  const filters = JSON.stringify({ label: [`${STACK_LABEL}=${stack}`] });
  const list = async (kind: string) => {
    const listed = await request<Listed[]>("GET", withParams(`/${kind}s`, { filters }));
    return listed.map((one) => ("Id" in one ? { kind, id: one.Id, name: one.Name } : { kind, id: one.ID, name: one.Spec.Name }));
  };
  // Services come first, because they use the others.
  const objects = (await Promise.all(["service", "secret", "config", "network"].map(list))).flat();
  return {
    title: `Remove the stack ${stack}`,
    verb: "Remove",
    isDestructive: true,
    preview: () => ({
      changes: objects.map(({ kind, name }) => ({ name: capitalize(kind), from: name })),
      effect: "All its tasks stop. Named volumes, grants and the quota stay.",
      warning: "A removed stack cannot be rolled back, and the values of its secrets are lost.",
      command: command("stack rm", stack),
      async apply() {
        for (const [done, { kind, id, name }] of objects.entries()) {
          await request("DELETE", `/${kind}s/${id}`).catch((error) => {
            if (!hasStatus(error, 404))
              throw new Error(`Removed ${done} of ${objects.length} objects, but not ${kind} ${name}: ${messageOf(error)}`);
          });
        }
        return { path: pathTo("stacks") };
      },
    }),
  };
}
