// The steps that the actions on different kinds of objects share.

import { join } from "shlex";
import { connection } from "../api/connection.svelte";
import { call, messageOf, request, withParams, type Params } from "../api/http";
import { AUTOSCALE_LABEL, type Labels, STACK_LABEL, type ServiceSpec, type Versioned } from "../api/objects";
import { toChange, type Change, type Field, type Outcome } from "./action.svelte";

/** Quotes each argument for a shell, because a deployer chooses the values that an admin copies. */
export const command = (words: string, ...args: (string | string[])[]) => `swarm ${words} ${join(args.flat())}`;
export const flags = (flag: string, ...values: string[]) => values.filter(Boolean).flatMap((value) => [flag, value]);
export const lines = (text: string) => text.split("\n").filter((line) => line.trim());
export const pairs = (labels: Labels = {}) => Object.entries(labels).map(([name, value]) => `${name}=${value}`);
export const encodeBase64 = (bytes: Uint8Array) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));

/** A rolling update raises the version without a change of the spec. */
const ATTEMPTS_MAX = 5;

/** The autoscaler may change the count at any time, and an update keeps it. */
function omitAutoscaledCount(this: { Labels?: Labels }, key: string, value: unknown) {
  return key === "Mode" && this.Labels?.[AUTOSCALE_LABEL]?.includes("=") ? undefined : value;
}

/** Stores an edited spec, unless another client has changed the one that the user saw. */
export async function updateSpec<Spec>(kind: string, seen: Versioned<Spec>, edit: (spec: Spec) => unknown, params: Params = {}) {
  for (let attempt = 1; ; attempt++) {
    const { Spec, PreviousSpec, Version } = await request<Versioned<Spec>>("GET", `/${kind}s/${seen.ID}`);
    if (JSON.stringify([Spec, PreviousSpec], omitAutoscaledCount) !== JSON.stringify([seen.Spec, seen.PreviousSpec], omitAutoscaledCount)) {
      throw new Error(`The ${kind} has changed since this dialog opened, so nothing was applied. Open the dialog again.`);
    }
    edit(Spec);
    try {
      return await request<Outcome | undefined>(
        "POST",
        withParams(`/${kind}s/${seen.ID}/update`, { ...params, version: Version.Index }),
        Spec,
      );
    } catch (error) {
      // The Engine API marks a version conflict only by this text.
      if (attempt === ATTEMPTS_MAX || !messageOf(error).includes("update out of sequence")) throw error;
    }
  }
}

function differences(before: Map<string, string>, after: Map<string, string>): Change[] {
  const names = [...new Set([...before.keys(), ...after.keys()])];
  return names.map((name) => ({ name, from: before.get(name), to: after.get(name) })).filter(({ from, to }) => from !== to);
}

/** Splits `NAME=VALUE`. */
export function splitPair(pair: string): [string, string] {
  const [name, ...value] = pair.split("=");
  return [name, value.join("=")];
}

/** Asks the manager what the same call of `updateSpec` would do. */
export async function planUpdate(service: Versioned<ServiceSpec>, edit: (spec: ServiceSpec) => unknown, params: Params = {}) {
  const { Spec, Version } = await request<Versioned<ServiceSpec>>("GET", `/services/${service.ID}`);
  edit(Spec);
  const input = { id: service.ID, query: { ...params, version: Version.Index }, body: { ...Spec } };
  const { Changes, Warnings } = await call("post", "/swarm/services/{id}/plan", input);
  const { Effect = "changes nothing", Fields = [] } = Changes[0] ?? {};
  return { changes: Fields.map(toChange), effect: `This ${Effect}.`, warning: Warnings.join("\n") };
}

/** Edits `NAME=VALUE` pairs as lines. A pair that is no such line is not shown, and stays as it is. */
export function pairEditor(stored: string[], noun: "env" | "label") {
  const editable = stored.filter((pair) => /^[^\s=\p{Cc}]+=\P{Cc}*$/u.test(pair));
  const hidden = stored.length - editable.length;
  const label = `One NAME=VALUE per line${hidden ? `. ${hidden} with control characters or without a value are not shown, and stay` : ""}`;
  const field: Field = { label, type: "lines", value: editable.join("\n"), isOptional: true };
  const read = (text: string) => {
    const changes = differences(new Map(editable.map(splitPair)), new Map(parsePairs(text).map(splitPair)));
    const added = changes.filter(({ to }) => to !== undefined).map(({ name, to }) => `${name}=${to}`);
    const removed = changes.filter(({ to }) => to === undefined).map(({ name }) => name);
    // A changed pair keeps its place, as on the command line, because another order would replace the tasks at the next deploy.
    const nameOf = (pair: string) => splitPair(pair)[0];
    const kept = stored
      .filter((pair) => !removed.includes(nameOf(pair)))
      .map((old) => added.find((pair) => nameOf(pair) === nameOf(old)) ?? old);
    const pairs = [...kept, ...added.filter((pair) => !kept.includes(pair))];
    return { changes, pairs, flags: [...flags(`--${noun}-add`, ...added), ...flags(`--${noun}-rm`, ...removed)] };
  };
  return { field, read };
}

export function parsePairs(text: string): string[] {
  const invalid = lines(text).find((line) => !/^[^\s=]+=/.test(line));
  if (invalid) throw new Error(`“${invalid}” is not NAME=VALUE.`);
  return lines(text);
}

export function parseCount(text: string): number {
  if (!/^\d{1,9}$/.test(text)) throw new Error("The number of replicas must be a whole number.");
  return Number(text);
}

/** Only an admin of the cluster may create an object outside of a stack. */
export function stackField(value = ""): Field {
  const { Cluster, Role, Stacks } = connection.session!.Rights;
  return Cluster ? { label: "Stack", value, isOptional: Role === "admin" } : { label: "Stack", value: value || Stacks[0], options: Stacks };
}

/** Names and labels an object as `stack deploy` does. */
export function inStack(stack: string, name: string): { Name: string; Labels: Labels } {
  if (!stack) return { Name: name, Labels: {} };
  return { Name: name.startsWith(`${stack}_`) ? name : `${stack}_${name}`, Labels: { [STACK_LABEL]: stack } };
}
