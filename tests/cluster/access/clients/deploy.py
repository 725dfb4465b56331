"""Deploys a service of the stack `mail` with the unmodified docker-py."""

import docker

client = docker.from_env()
labels = {"com.docker.stack.namespace": "mail"}
client.networks.create("mail_python", driver="overlay", labels=labels)
secret = client.secrets.create(name="mail_python", data=b"text", labels=labels)
service = client.services.create(
    "swarm-test/sleep:latest",
    name="mail_python",
    labels=labels,
    networks=["mail_python"],
    secrets=[docker.types.SecretReference(secret.id, "mail_python")],
    mode=docker.types.ServiceMode("replicated", 0),
)
service.scale(1)
try:
    client.services.create("swarm-test/sleep:latest", name="mail_refused", labels=labels, networks=["mail_python"], mounts=["/srv:/srv"])
except docker.errors.APIError as error:
    assert error.status_code == 403 and "--bind /srv" in error.explanation, error
assert [service.name for service in client.services.list()] == ["mail_python"]
