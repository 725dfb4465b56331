import { send, withParams, type Params } from "./http";
import type { LogLine } from "./schema";

/** Yields the lines in the batches in which they arrive. The first batch is empty, and marks the start of the response. */
export async function* readLogs(params: Params, signal?: AbortSignal): AsyncGenerator<LogLine[]> {
  const response = await send("GET", withParams("/swarm/logs", params), undefined, signal);
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  yield [];
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop()!;
    yield lines.filter(Boolean).map((line) => JSON.parse(line));
  }
}
