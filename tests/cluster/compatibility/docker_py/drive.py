"""Drives a cluster with the unmodified docker-py, as a program of a user would.

Arguments: the sockets of two agents and the addresses of their hosts. Fails at the first result that differs
from docker-py's documentation.
"""

import sys
import threading
import time

import docker
from docker.errors import APIError, NotFound
from docker.types import (ConfigReference, EndpointSpec, Healthcheck, Mount, NetworkAttachmentConfig, Placement, Resources,
                          RestartPolicy, RollbackConfig, SecretReference, ServiceMode, UpdateConfig)

WEB_1, WEB_2, EXIT, SHELL = "swarm-test/web:1", "swarm-test/web:2", "swarm-test/exit:latest", "swarm-test/busybox:latest"
SECOND = 10**9


def until(what, probe, seconds=60):
    """Waits for a condition and returns its value."""
    end = time.monotonic() + seconds
    while True:
        found = probe()
        if found:
            return found
        assert time.monotonic() < end, f"no {what} after {seconds} s"
        time.sleep(0.1)


def refused(status, text, call):
    """Checks that the daemon refuses a call with this status and text."""
    try:
        call()
    except APIError as error:
        assert error.status_code == status and text in error.explanation, error
    else:
        raise AssertionError(f"not refused: {text}")


def running(service):
    """The tasks of a service whose observed and desired states are running."""
    tasks = service.tasks({"desired-state": "running"})
    return [task for task in tasks if task["Status"]["State"] == "running"]


def swarm(first, second, addresses):
    """init, join, info, update and tokens."""
    assert first.info()["Swarm"]["LocalNodeState"] == "inactive"
    refused(503, "not a swarm manager", first.nodes.list)
    node = first.swarm.init(advertise_addr=addresses[0], task_history_retention_limit=3, default_addr_pool=["10.50.0.0/16"], subnet_size=25)
    info = first.info()["Swarm"]
    assert info["NodeID"] == node and info["ControlAvailable"] and info["Managers"] == 1, info
    attrs = first.swarm.attrs
    assert attrs["Spec"]["Orchestration"]["TaskHistoryRetentionLimit"] == 3 and attrs["SubnetSize"] == 25, attrs
    refused(503, "already part of a swarm", first.swarm.init)

    token = attrs["JoinTokens"]["Worker"]
    assert second.swarm.join(remote_addrs=[f"{addresses[0]}:2377"], join_token=token, advertise_addr=addresses[1])
    until("two ready nodes", lambda: [n.attrs["Status"]["State"] for n in first.nodes.list()] == ["ready"] * 2)

    assert first.swarm.update(rotate_worker_token=True, task_history_retention_limit=4, name="default")
    first.swarm.reload()
    assert first.swarm.attrs["JoinTokens"]["Worker"] != token
    assert first.swarm.attrs["Spec"]["Orchestration"]["TaskHistoryRetentionLimit"] == 4
    assert first.swarm.get_unlock_key()["UnlockKey"] == ""


def nodes(first):
    """Lists, filters and changes."""
    [worker] = first.nodes.list(filters={"role": "worker"})
    assert worker.attrs["Description"]["Hostname"] == "h2", worker.attrs
    spec = {**worker.attrs["Spec"], "Labels": {"disk": "fast"}}
    assert worker.update(spec)
    refused(500, "update out of sequence", lambda: worker.update(spec))
    worker.reload()
    assert worker.attrs["Spec"]["Labels"] == {"disk": "fast"}
    assert first.nodes.get("h2").id == worker.id
    try:
        first.nodes.get("nothing")
    except NotFound:
        pass
    else:
        raise AssertionError("a node that is not there")


def payloads(first):
    """Secrets and configs."""
    secret = first.secrets.create(name="key", data=b"hidden", labels={"a": "b"})
    config = first.configs.create(name="plan", data=b"shown")
    assert [s.name for s in first.secrets.list(filters={"name": "key"})] == ["key"]
    assert first.configs.get(config.id).attrs["Spec"]["Data"] == "c2hvd24="
    assert "Data" not in first.secrets.get(secret.id).attrs["Spec"]
    refused(409, "already exists", lambda: first.secrets.create(name="key", data=b"x"))
    return secret, config


def services(first, secret, config):
    """Creates a service with all options of docker-py, then updates and removes it."""
    network = first.networks.create("net", driver="overlay", attachable=True, scope="swarm", labels={"a": "b"})
    assert [n.name for n in first.networks.list(names=["net"])] == ["net"] and network.attrs["Scope"] == "swarm"
    service = first.services.create(
        WEB_1,
        name="web",
        labels={"tier": "front"},
        container_labels={"inner": "yes"},
        env=["COLOUR=red"],
        hostname="{{.Service.Name}}-{{.Task.Slot}}",
        mode=ServiceMode("replicated", 2),
        endpoint_spec=EndpointSpec(ports={8080: 8080}),
        networks=[NetworkAttachmentConfig("net", aliases=["www"])],
        secrets=[SecretReference(secret.id, "key")],
        configs=[ConfigReference(config.id, "plan", filename="/etc/plan")],
        mounts=["data:/data:rw", Mount("/tmp", None, type="tmpfs")],
        constraints=["node.platform.os == linux"],
        preferences=[("spread", "node.labels.disk")],
        resources=Resources(mem_limit=64 << 20, cpu_reservation=10**7),
        restart_policy=RestartPolicy("any", delay=SECOND),
        update_config=UpdateConfig(parallelism=2, monitor=SECOND // 2, order="start-first"),
        rollback_config=RollbackConfig(parallelism=1, monitor=SECOND // 2),
        healthcheck=Healthcheck(test=["CMD", "true"], interval=SECOND),
        stop_grace_period=3 * SECOND,
        log_driver="json-file",
        log_driver_options={"max-size": "1m"},
    )
    until("two tasks", lambda: len(running(service)) == 2)
    assert {task["Slot"] for task in running(service)} == {1, 2}
    [listed] = first.services.list(filters={"name": "web"}, status=True)
    assert listed.attrs["ServiceStatus"]["RunningTasks"] == 2, listed.attrs
    assert first.services.get("web", insert_defaults=True).id == service.id

    standalone = first.containers.run(WEB_1, network="net", detach=True)
    assert {task["ServiceID"] for task in first.api.tasks()} == {service.id}
    assert first.containers.list(all=True, filters={"is-task": False}) == [standalone]
    standalone.remove(force=True)
    until("no attachment", lambda: not first.api.tasks({"runtime": "attachment"}))

    before = {task["ID"] for task in running(service)}
    assert service.scale(3)
    until("three tasks", lambda: len(running(service)) == 3)
    assert before < {task["ID"] for task in running(service)}, "scaling replaced tasks"
    refused(500, "update out of sequence", lambda: service.scale(1))
    service.reload()
    assert service.update(image=WEB_2, env=["COLOUR=blue"]) is not None
    def updated():
        service.reload()
        return service.attrs.get("UpdateStatus", {}).get("State") == "completed"
    until("the end of the update", updated)
    specs = [task["Spec"]["ContainerSpec"] for task in running(service)]
    assert [(s["Image"], s["Env"]) for s in specs] == [(WEB_2, ["COLOUR=blue"])] * 3, specs
    # Fields that the update omitted are unchanged.
    assert service.attrs["Spec"]["Labels"] == {"tier": "front"} and specs[0]["Secrets"][0]["SecretName"] == "key", service.attrs
    assert service.force_update() is not None

    refused(400, "is in use by the following service", secret.remove)
    refused(400, "is in use by", network.remove)
    assert service.remove()
    secret.remove()
    config.remove()
    # Its last tasks may still be stopping.
    network.remove()
    assert not first.networks.list(names=["net"]) and not first.services.list(filters={"name": "web"})


def logs(first):
    """Reads and follows the logs of tasks."""
    script = "echo said; echo cried >&2; exec sleep infinity"
    service = first.services.create(SHELL, name="talk", args=["sh", "-c", script], env=["COLOUR=red"], stop_grace_period=0)
    until("both lines", lambda: sorted(service.logs(stdout=True, stderr=True)) == [b"cried\n", b"said\n"])
    assert list(service.logs(stdout=True)) == [b"said\n"]
    assert list(service.logs(stdout=True, tail=0)) == []
    assert list(service.logs(stdout=True, since=int(time.time()) + 1000)) == []
    [line] = service.logs(stderr=True, details=True, timestamps=True)
    stamp, details, text = line.split(b" ", 2)
    assert stamp.endswith(b"Z") and f"com.docker.swarm.service.id={service.id}".encode() in details.split(b","), line
    assert text == b"cried\n", line
    refused(400, "at least one stream", lambda: list(service.logs()))

    followed = service.logs(stdout=True, follow=True, tail=0)
    service.reload()
    assert service.scale(3)
    assert [next(followed), next(followed)] == [b"said\n"] * 2
    assert service.remove()
    assert list(followed) == []


def others(first):
    """Global services and jobs."""
    everywhere = first.services.create(WEB_1, name="everywhere", mode=ServiceMode("global"))
    until("a task on each node", lambda: len({task["NodeID"] for task in running(everywhere)}) == 2)
    job = first.services.create(EXIT, name="job", args=["0", "0"], mode=ServiceMode("replicated-job", 2, 2))
    until("two completions", lambda: [t["Status"]["State"] for t in job.tasks()] == ["complete"] * 2)
    task = first.api.inspect_task(job.tasks()[0]["ID"])
    assert task["ServiceID"] == job.id and task["Status"]["ContainerStatus"]["ExitCode"] == 0, task
    everywhere.remove()
    job.remove()


def main():
    """Runs all checks while it records the cluster's events."""
    first, second = (docker.DockerClient(base_url=url) for url in sys.argv[1:3])
    assert first.ping()
    swarm(first, second, sys.argv[3:5])
    stream = first.events(decode=True, filters={"type": ["service", "secret"]})
    received = []
    def listen():
        for event in stream:
            received.append((event["Type"], event["Action"], event["Actor"]["Attributes"].get("name")))
    threading.Thread(target=listen, daemon=True).start()
    for step, arguments in ((nodes, ()), (services, payloads(first)), (logs, ()), (others, ())):
        begun = time.monotonic()
        step(first, *arguments)
        print(f"{step.__name__}: {time.monotonic() - begun:.1f} s")
    for event in [("secret", "create", "key"), ("service", "create", "web"), ("service", "update", "web"), ("service", "remove", "web")]:
        until(f"event {event} in {received}", lambda event=event: event in received)
    assert second.swarm.leave()
    refused(503, "Removing the last manager", first.swarm.leave)
    assert first.swarm.leave(force=True)
    assert first.info()["Swarm"]["LocalNodeState"] == "inactive"


main()
