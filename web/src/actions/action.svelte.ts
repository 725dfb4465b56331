// Every write is an action: the dialog asks for its fields, previews the result, and applies it after a confirmation.

import type { ObjectChange } from "../api/schema";
import { notifyError } from "../lib/toast.svelte";

export interface Action {
  title: string;
  /** The text of the button that confirms. */
  verb: string;
  isDestructive?: boolean;
  fields?: Record<string, Field>;
  /** Runs once all required fields have a value. It changes nothing, and throws if the input is invalid. */
  preview(values: Record<string, string>): Preview;
}

export interface Field {
  label: string;
  type?: "number" | "lines" | "password";
  options?: string[];
  value?: string;
  placeholder?: string;
  isOptional?: boolean;
  isWide?: boolean;
}

export interface Change {
  name: string;
  from?: string;
  to?: string;
  note?: string;
}

export const toChange = ({ Path, Old, New }: ObjectChange["Fields"][0]) => ({
  name: Path.replace(/^TaskTemplate\.(ContainerSpec\.(?!Labels))?|^Mode\.Replicated\./, ""),
  from: Old ?? undefined,
  to: New ?? undefined,
});

export interface Preview {
  /** An empty list disables the confirmation. */
  changes?: Change[];
  /** Takes the place of `changes` if the manager has computed them. */
  objects?: ObjectChange[];
  /** Returns `objects` with the values that may be a password. */
  fetchValues?: () => Promise<ObjectChange[]>;
  /** The reason for which the manager would refuse the change. It disables the confirmation. */
  refusal?: string;
  effect?: string;
  /** Asks the manager for the parts that this preview lacks. The confirmation waits for them. */
  fetchPlan?(): Promise<Partial<Preview>>;
  /** What becomes true with the change. It needs no action, and precedes the warnings. */
  notes?: string[];
  warning?: string;
  /** The command line with the same result. */
  command: string;
  apply(): Promise<Outcome | object | undefined>;
}

/** The dialog stays open for warnings and for a text to copy. */
export interface Outcome {
  Warnings?: string[] | null;
  output?: { label: string; text: string };
  /** The page to show next. */
  path?: string;
}

class Dialog {
  action = $state.raw<Action>();
}

export const dialog = new Dialog();

export function openAction(action: Action | Promise<Action>) {
  // A slow response must not replace the dialog that the user is about to confirm.
  Promise.resolve(action).then((loaded) => (dialog.action ??= loaded), notifyError);
}
