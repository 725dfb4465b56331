<!-- @component A shell in the container of a task. It starts on a click, so that no link runs a program. -->
<script lang="ts">
  import { FitAddon } from "@xterm/addon-fit";
  import { Terminal } from "@xterm/xterm";
  import "@xterm/xterm/css/xterm.css";
  import { split } from "shlex";
  import { messageOf, openSocket, request } from "../api/http";
  import Prose from "../components/Prose.svelte";
  import Status from "../components/Status.svelte";
  import { notifyError } from "../lib/toast.svelte";

  const SHELL = ["sh", "-c", "command -v bash >/dev/null && exec bash || exec sh"];
  /** With its default sequence, the engine holds Ctrl+P back. */
  const DETACH_KEYS = "ctrl-^,ctrl-^,ctrl-_";
  const INPUT_FRAME_BYTES = 16 << 10;
  /** A browser cannot slow the sender down, so the terminal drops the output beyond this backlog. */
  const BACKLOG_BYTES_MAX = 4 << 20;

  let { container }: { container: string } = $props();
  let program = $state("");
  let status = $state<"closed" | "connecting" | "connected">("closed");
  let note = $state("The audit log records each connection.");
  let exec: { id: string; socket: WebSocket } | undefined;
  let backlogBytes = 0;

  const terminal = new Terminal({
    fontFamily: getComputedStyle(document.body).getPropertyValue("--mono"),
    fontSize: 13,
    lineHeight: 1.15,
    minimumContrastRatio: 4.5,
    theme: { background: "#111118", foreground: "#dcdce6" },
    // The output of a container opens no links.
    linkHandler: { activate() {} },
  });

  function mount(element: HTMLElement) {
    const fit = new FitAddon();
    const observer = new ResizeObserver(() => fit.fit());
    terminal.loadAddon(fit);
    terminal.open(element);
    terminal.onData(sendInput);
    terminal.onResize(sendSize);
    // Shift+Tab moves the focus out of the terminal.
    terminal.attachCustomKeyEventHandler((event) => !(event.shiftKey && event.key === "Tab"));
    observer.observe(element);
    return () => {
      disconnect();
      observer.disconnect();
      terminal.dispose();
    };
  }

  function sendInput(text: string) {
    if (status !== "connected") return;
    const bytes = new TextEncoder().encode(text);
    for (let at = 0; at < bytes.length; at += INPUT_FRAME_BYTES) exec?.socket.send(bytes.subarray(at, at + INPUT_FRAME_BYTES));
  }

  function sendSize() {
    if (status !== "connected") return;
    const path = `/exec/${exec?.id}/resize?h=${terminal.rows}&w=${terminal.cols}`;
    request("POST", path).catch((error) => status === "connected" && (note = `The size was not set: ${messageOf(error)}`));
  }

  function showOutput({ data }: MessageEvent<ArrayBuffer>) {
    if (backlogBytes > BACKLOG_BYTES_MAX) return (note = "Some output was dropped, because it arrived too fast.");
    backlogBytes += data.byteLength;
    terminal.write(new Uint8Array(data), () => (backlogBytes -= data.byteLength));
  }

  async function connect() {
    status = "connecting";
    const streams = { Tty: true, AttachStdin: true, AttachStdout: true, AttachStderr: true, ConsoleSize: [terminal.rows, terminal.cols] };
    const body = { ...streams, Cmd: program.trim() ? split(program) : SHELL, Env: ["TERM=xterm-256color"], DetachKeys: DETACH_KEYS };
    const { Id } = await request<{ Id: string }>("POST", `/containers/${container}/exec`, body);
    if (status !== "connecting") return;
    const socket = openSocket(`/exec/${Id}/ws`);
    exec = { id: Id, socket };
    socket.binaryType = "arraybuffer";
    socket.onmessage = showOutput;
    socket.onopen = () => {
      status = "connected";
      note = "";
      terminal.reset();
      terminal.focus();
      sendSize();
    };
    socket.onclose = ({ code }) => {
      disconnect(code === 1000 ? "The program has ended." : "The connection was lost.");
      if (code !== 1000) return;
      request<{ ExitCode: number | null }>("GET", `/exec/${Id}/json`).then(
        ({ ExitCode }) => ExitCode && (note += ` Exit code ${ExitCode}.`),
        notifyError,
      );
    };
  }

  function disconnect(reason = "") {
    if (exec) exec.socket.onclose = exec.socket.onmessage = null;
    exec?.socket.close();
    status = "closed";
    note = reason;
  }

  function onsubmit(event: SubmitEvent) {
    event.preventDefault();
    if (status === "connected") disconnect();
    else connect().catch((error) => disconnect(messageOf(error)));
  }
</script>

<section class="card" aria-label="Terminal">
  <header>
    <form class="row" {onsubmit}>
      <input
        aria-label="Program"
        placeholder="bash or sh"
        size="16"
        autocapitalize="off"
        readonly={status !== "closed"}
        bind:value={program}
      />
      <button class={["button", { primary: status === "closed" }]} disabled={status === "connecting"}>
        {status === "connected" ? "Disconnect" : "Connect"}
      </button>
    </form>
    {#if status !== "closed"}<Status state={status} />{/if}
    <small role="status"><Prose text={note} /></small>
  </header>
  <div class="screen"><div {@attach mount}></div></div>
</section>

<style>
  .screen {
    padding: 12px 4px 12px 18px;
    overflow: hidden;
    border-radius: 0 0 11px 11px;
    background: #111118;
  }
  .screen > div {
    height: max(300px, 100dvh - 286px);
  }
  .screen :global(.xterm .xterm-viewport) {
    overflow: hidden;
    background: none;
  }
</style>
