"""Probes, lifecycle hooks and readiness gates, on every runtime."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from pybernetes.api.core_v1 import Pod
from pybernetes.testing.ports import free_network
from tests.support import pod_bench
from tests.support.pod_bench import SLEEP, PodBench, container

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.needs("root"),
]

NETWORK = free_network()
RUNTIMES = ["process", pytest.param("docker", marks=pytest.mark.docker)]
SERVER = """
import http.server, os
class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path != "/healthz":
            open(f"/shared{self.path}", "w").close()
        self.send_response(500 if os.path.exists("/shared/ill") else 200)
        self.end_headers()
    def log_message(self, *_):
        pass
http.server.HTTPServer(("", 8080), Answer).serve_forever()
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module", params=RUNTIMES)
async def node(request: Any, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[PodBench]:
    directory = tmp_path_factory.mktemp(request.param)
    async with pod_bench.running(directory, NETWORK, request.param) as bench:
        yield bench


def server_spec(path: Path, **more: Any) -> Any:
    """Return the pod spec of an HTTP server that records requests and can be made unhealthy."""
    mount = {"name": "shared", "mountPath": "/shared"}
    ports = [{"name": "http", "containerPort": 8080}]
    main = container("main", "", volumeMounts=[mount], ports=ports, **more)
    main["command"] = ["python3", "-c", SERVER]
    volumes = [{"name": "shared", "hostPath": {"path": str(path)}}]
    return {"containers": [main], "volumes": volumes}


def conditions(pod: Pod) -> dict[str, tuple[str, str]]:
    return {each.type: (each.status, each.reason) for each in pod.status.conditions}


def restarts(pod: Pod) -> int:
    return sum(each.restart_count for each in pod.status.container_statuses)


def is_ready(pod: Pod) -> bool:
    return conditions(pod).get("Ready") == ("True", "")


async def test_http_probes_control_readiness_and_restarts(node: PodBench, tmp_path: Path) -> None:
    probe = {"httpGet": {"path": "/healthz", "port": "http"}, "periodSeconds": 1}
    probes = {
        "startupProbe": probe | {"failureThreshold": 30},
        "readinessProbe": probe,
        "livenessProbe": probe | {"failureThreshold": 2},
    }
    settings = {"restartPolicy": "Always", "terminationGracePeriodSeconds": 0}
    node.run("server", **settings, **server_spec(tmp_path, **probes))
    await node.watch_until(lambda: is_ready(node.pod("server")))
    assert restarts(node.pod("server")) == 0
    (tmp_path / "ill").touch()
    await node.watch_until(
        lambda: conditions(node.pod("server"))["Ready"][1] == "ContainersNotReady"
    )
    await node.watch_until(lambda: restarts(node.pod("server")) == 1)
    (tmp_path / "ill").unlink()
    await node.watch_until(lambda: is_ready(node.pod("server")))
    message = "Liveness probe failed: HTTP probe failed with statuscode: 500"
    assert ("Unhealthy", message) in node.events("server")


async def test_http_hooks_succeed_on_any_status_code(node: PodBench, tmp_path: Path) -> None:
    node.run("asked", **server_spec(tmp_path))
    await node.watch_until(lambda: is_ready(node.pod("asked")))
    address = {"host": node.pod("asked").status.pod_ip, "port": 8080}
    ready = {"exec": {"command": ["python3", "-c", CONNECT.format(**address)]}}
    (tmp_path / "ill").touch()
    hooks = {
        "postStart": {"httpGet": address | {"path": "/started"}},
        "preStop": {"httpGet": address | {"path": "/stopped"}},
    }
    first = container("first", "true")
    first["command"] = ready["exec"]["command"]
    node.run("asks", initContainers=[first], containers=[container("main", SLEEP, lifecycle=hooks)])
    await node.watch_until(lambda: is_ready(node.pod("asks")))
    assert {"started", "stopped"} & {each.name for each in tmp_path.iterdir()} == {"started"}
    node.delete("asks")
    await node.gone("asks")
    assert (tmp_path / "stopped").exists()
    assert not [reason for reason, _ in node.events("asks") if reason.startswith("Failed")]


CONNECT = """
import socket, time
while True:
    try:
        socket.create_connection(("{host}", {port})).close()
        break
    except OSError:
        time.sleep(0.05)
"""


@pytest.mark.core
async def test_pod_is_ready_once_its_readiness_gates_are_true(node: PodBench) -> None:
    node.run("gated", SLEEP, readinessGates=[{"conditionType": "example.com/open"}])
    await node.watch_until(
        lambda: conditions(node.pod("gated")).get("ContainersReady") == ("True", "")
    )
    assert conditions(node.pod("gated"))["Ready"] == ("False", "ReadinessGatesNotReady")
    node.change(
        "gated", {"status": {"conditions": [{"type": "example.com/open", "status": "True"}]}}
    )
    await node.watch_until(lambda: is_ready(node.pod("gated")))


async def test_container_is_unready_during_initial_delay_or_failing_probes(node: PodBench) -> None:
    good = {
        "exec": {"command": ["sh", "-c", "true"]},
        "initialDelaySeconds": 2,
        "timeoutSeconds": 10,
    }
    bad = {"exec": {"command": ["sh", "-c", "false"]}, "periodSeconds": 1}
    for name, probe in (("later", good), ("never", bad)):
        node.run(name, containers=[container("main", SLEEP, readinessProbe=probe)])
    await node.watch_until(lambda: is_ready(node.pod("later")))
    [running] = [each.state.running for each in node.pod("later").status.container_statuses]
    [ready] = [each for each in node.pod("later").status.conditions if each.type == "Ready"]
    assert running is not None
    assert running.started_at is not None
    assert ready.last_transition_time is not None
    assert (ready.last_transition_time - running.started_at).total_seconds() >= 2
    assert not is_ready(node.pod("never"))
    assert restarts(node.pod("never")) == 0


async def test_ephemeral_containers_are_added_to_a_running_pod(node: PodBench) -> None:
    node.run("debugged", SLEEP)
    await node.watch_until(lambda: is_ready(node.pod("debugged")))
    added: list[Any] = []
    for name in ("first", "second"):
        added.append(container(name, SLEEP))
        node.change("debugged", {"spec": {"ephemeralContainers": added}})

        def runs(name: str = name) -> bool:
            statuses = node.pod("debugged").status.ephemeral_container_statuses
            return any(each.name == name and each.state.running for each in statuses)

        await node.watch_until(runs)
    assert is_ready(node.pod("debugged"))


async def test_observed_generation_tracks_the_pod_generation(node: PodBench) -> None:
    node.run("followed", SLEEP)
    await node.watch_until(lambda: is_ready(node.pod("followed")))
    for seconds in range(1000, 1100):
        node.change("followed", {"spec": {"activeDeadlineSeconds": seconds}})
    generation = node.pod("followed").metadata.generation
    await node.watch_until(lambda: node.pod("followed").status.observed_generation == generation)
    observed = {each.observed_generation for each in node.pod("followed").status.conditions}
    assert observed == {generation}


async def test_failed_init_container_blocks_later_containers(node: PodBench) -> None:
    inits = [container("first", "exit 1"), container("second", "true")]
    for policy in ("Never", "Always"):
        node.run(f"init-{policy.lower()}", "true", initContainers=inits, restartPolicy=policy)
    await node.watch_until(lambda: node.pod("init-never").status.phase == "Failed")

    def is_backing_off() -> bool:
        [first, _] = node.pod("init-always").status.init_container_statuses or (None, None)
        waiting = first.state.waiting if first else None
        return waiting is not None and waiting.reason == "CrashLoopBackOff"

    await node.watch_until(is_backing_off)
    status = node.pod("init-always").status
    assert (status.phase, conditions(node.pod("init-always"))["Initialized"]) == (
        "Pending",
        ("False", "ContainersNotInitialized"),
    )
    for pod in (node.pod("init-never"), node.pod("init-always")):
        assert [each.container_id for each in pod.status.container_statuses] == [""]


async def test_status_is_updated_while_slow_hooks_run(node: PodBench, tmp_path: Path) -> None:
    hook = {"exec": {"command": ["sh", "-c", "until test -f /shared/go; do sleep 0.1; done"]}}
    check = {"exec": {"command": ["sh", "-c", "! test -f /shared/ill"]}, "timeoutSeconds": 10}
    probe = check | {"periodSeconds": 1, "failureThreshold": 1}
    mount = {"name": "shared", "mountPath": "/shared"}
    volumes = [{"name": "shared", "hostPath": {"path": str(tmp_path)}}]
    more: Any = {"volumeMounts": [mount], "lifecycle": {"postStart": hook, "preStop": hook}}
    mains = [container("main", SLEEP, readinessProbe=probe, **more)]
    node.run("slow", containers=mains, volumes=volumes, terminationGracePeriodSeconds=60)
    await node.watch_until(lambda: node.pod("slow").status.container_statuses)
    assert node.pod("slow").status.phase == "Pending"  # until the postStart hook finishes
    (tmp_path / "go").touch()
    await node.watch_until(lambda: is_ready(node.pod("slow")))
    (tmp_path / "go").unlink()
    node.delete("slow")
    (tmp_path / "ill").touch()
    await node.watch_until(lambda: not is_ready(node.pod("slow")))
    (tmp_path / "go").touch()
    await node.gone("slow")
