// The input of the editor. It outlives a visit to another screen, and stays in memory because its files may hold secrets.

import type { ConvertResponse } from "../api/schema";
import { call, hasStatus } from "../api/http";
import { parsePairs, splitPair } from "./edit";

export class Draft {
  name = $state("");
  text = $state("");
  /** One `NAME=VALUE` per line. */
  variables = $state("");
  /** `data` is base64. */
  files = $state<{ path: string; data: string }[]>([]);
  prunes = $state(false);
  rollsBackStack = $state(false);
  /** The text as it was loaded or deployed. */
  savedText = "";
  /** The stored text, if a deployer other than this user may have chosen it. The editor opens it only on request. */
  offer = $state<{ text: string; author: string }>();
  /** The author of the offer that the user has opened. */
  foreignAuthor = $state("");

  openOffer() {
    this.text = this.savedText = this.offer!.text;
    this.foreignAuthor = this.offer!.author;
  }

  /** Asks the manager for the objects of the stack. */
  async convert(): Promise<ConvertResponse> {
    const body = {
      Text: this.text,
      Variables: Object.fromEntries(parsePairs(this.variables).map(splitPair)),
      Files: Object.fromEntries(this.files.map(({ path, data }) => [path, data])),
    };
    return call("post", "/swarm/stacks/{id}/convert", { id: this.name, body });
  }

  markDeployed() {
    this.savedText = this.text;
    this.offer = undefined;
    this.foreignAuthor = "";
    // A file that stayed attached would undo a later update of its secret.
    this.files = [];
    if (drafts[""] === this) delete drafts[""];
    drafts[this.name] = this;
  }
}

/** By the name of the stack. The draft of a new stack has the empty name. */
const drafts: Record<string, Draft> = Object.create(null);

/** A draft without edits gets the file that was deployed last. */
export async function openDraft(stack: string): Promise<Draft> {
  const draft = (drafts[stack] ??= Object.assign(new Draft(), { name: stack }));
  if (!stack || draft.text !== draft.savedText) return draft;
  const source = await call("get", "/swarm/stacks/{id}/source", { id: stack }).catch((error) => {
    if (!hasStatus(error, 404)) throw error;
  });
  // The editor ends every line with a line feed.
  const text = source?.Text.replace(/\r\n?/g, "\n") ?? "";
  draft.offer = source && !source.IsTrusted ? { text, author: source.Author || "an unknown client" } : undefined;
  draft.foreignAuthor = "";
  draft.text = draft.savedText = draft.offer ? "" : text;
  return draft;
}

addEventListener("beforeunload", (event) => {
  if (Object.values(drafts).some(({ text, savedText }) => text !== savedText)) event.preventDefault();
});
