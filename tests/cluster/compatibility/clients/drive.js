// Drives a cluster with the unmodified dockerode.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const docker = new (require("dockerode"))();

const Image = "swarm-test/busybox:latest";

async function until(what, probe) {
  const deadline = Date.now() + 90_000;
  while (!(await probe())) {
    assert(Date.now() < deadline, `no ${what}`);
    await sleep(100);
  }
}

async function expectOutput(stream, text) {
  let output = "";
  stream.on("data", (data) => (output += data));
  await until(`output "${text}"`, () => output.includes(text));
}

async function services() {
  const ContainerSpec = { Image, Args: ["sh", "-c", "echo ready; exec sleep infinity"], StopGracePeriod: 0 };
  const service = await docker.createService({ Name: "node", TaskTemplate: { ContainerSpec } });
  const tasks = () => docker.listTasks({ filters: { service: ["node"] } });
  await until("running task", async () => (await tasks()).some((task) => task.Status.State === "running"));
  assert((await docker.listTasks()).every((task) => task.ServiceID && task.Spec.ContainerSpec));
  await expectOutput(await service.logs({ stdout: true, follow: true }), "ready");

  // dockerode repeats the options of a POST in the query.
  const config = await docker.createConfig({ Name: "large", Data: Buffer.alloc(400_000, "x").toString("base64") });
  await config.remove();
  const { Spec, Version } = await service.inspect();
  await service.update({ ...Spec, Labels: { updated: "yes" }, version: Version.Index });
  assert.equal((await docker.listServices({ filters: { label: ["updated=yes"] } })).length, 1);
  await service.remove();
  await assert.rejects(service.inspect(), { statusCode: 404 });
}

async function streams() {
  const Env = [`LONG=${"x".repeat(100_000)}`];
  const container = await docker.createContainer({ Image, Env, Cmd: ["cat"], OpenStdin: true, NetworkDisabled: true, name: "streams" });
  await container.start();
  assert.equal((await container.inspect()).Name, "/streams");
  // Without `hijack`, dockerode sends its input without an upgrade.
  for (const hijack of [true, false]) {
    const exec = await container.exec({ Cmd: ["cat"], AttachStdin: true, AttachStdout: true });
    const stream = await exec.start({ hijack, stdin: true });
    const line = 'GET /"unchanged" HTTP/1.1\r\n\r\n';
    stream.write(line);
    await expectOutput(stream, line);
  }
  const attached = await container.attach({ stream: true, logs: true, stdin: true, stdout: true });
  attached.write("attached\n");
  await expectOutput(attached, "attached");
  for (const Detach of [true, false]) {
    const exec = await container.exec({ Cmd: ["echo"], AttachStdout: !Detach });
    await once((await exec.start({ Detach })).resume(), "end");
  }
  await assert.rejects(docker.getExec("none").start({}), { statusCode: 404 });
  await container.remove({ force: true });
}

// Node would exit with 0 if a promise stayed pending.
process.exitCode = 1;
services().then(streams).then(() => process.exit(0));
