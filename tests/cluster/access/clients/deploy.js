// Deploys a service of the stack `mail` with the unmodified dockerode.
const assert = require("node:assert/strict");
const docker = new (require("dockerode"))();

async function main() {
  const Labels = { "com.docker.stack.namespace": "mail" };
  const network = await docker.createNetwork({ Name: "mail_node", Driver: "overlay", Labels });
  const TaskTemplate = { ContainerSpec: { Image: "swarm-test/sleep:latest" }, Networks: [{ Target: network.id }] };
  await docker.createService({ Name: "mail_node", Labels, TaskTemplate });
  await assert.rejects(docker.swarmInspect(), { statusCode: 403 });
}

main();
