"""Runtime selection with `--runtime=auto`, and persistence of the choice."""

import asyncio
import socket
from contextlib import asynccontextmanager

import pytest
from aiohttp import web

from pybernetes.services.nodeagent.runtime.choice import (
    RECORD,
    RuntimeChoice,
    record_runtime,
    recorded_runtime,
)
from pybernetes.services.nodeagent.runtime.detect import (
    auto_choice,
    detect_runtime,
)
from pybernetes.services.nodeagent.runtime.docker.engine import connect

DOCKER = RuntimeChoice("docker", "Docker runs", engine_answered=True)
PATIENT_S = 60


@pytest.fixture(autouse=True)
def engine_socket(tmp_path_factory, monkeypatch):
    path = tmp_path_factory.mktemp("engine") / "s"
    monkeypatch.setenv("DOCKER_HOST", f"unix://{path}")
    return path


@asynccontextmanager
async def engine(path, response):
    """Serve one JSON document as both /version and /info."""

    async def respond(_request):
        return web.json_response(response)

    runner = web.ServerRunner(web.Server(respond))
    await runner.setup()
    await web.UnixSite(runner, path).start()
    try:
        yield
    finally:
        await runner.cleanup()


@pytest.mark.parametrize(
    ("response", "reason"),
    [
        ({"Components": [{"Name": "Podman Engine"}]}, "is Podman, not Docker"),
        ({"SecurityOptions": ["name=seccomp", "name=rootless"]}, "is rootless Docker"),
        ({"Name": "docker-desktop"}, 'runs on another host, "docker-desktop"'),
    ],
)
async def test_unusable_engine_is_skipped(response, reason, engine_socket):
    async with engine(engine_socket, {"Name": socket.gethostname(), **response}):
        detected = await detect_runtime(PATIENT_S)
    assert detected[:3] == ("process", f"the engine at unix://{engine_socket} {reason}", True)


async def test_unresponsive_or_non_docker_server_is_skipped(engine_socket):
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(str(engine_socket))
        silent.listen()
        detected = await detect_runtime(0.05)
    assert (detected.runtime, detected.engine_answered) == ("process", False)
    assert detected.reason.endswith("did not respond within 0.05 s")
    async with engine(engine_socket, "hello"):
        assert "does not respond like a Docker engine" in (await detect_runtime(PATIENT_S)).reason


async def test_malformed_docker_host_is_reported(monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", "nonsense")
    assert (await detect_runtime()).reason.startswith("DOCKER_HOST or the Docker context cannot")


@pytest.mark.parametrize("address", ["unix://{}/docker.sock", "tcp://127.0.0.1:1"])
async def test_streams_from_docker_are_unlimited_in_time_and_number(monkeypatch, tmp_path, address):
    monkeypatch.setenv("DOCKER_HOST", address.format(tmp_path))
    async with connect() as docker:
        connector = docker.session.connector
        assert (docker.session.timeout.total, connector.limit) == (None, 0)
    assert connector.closed


async def test_all_nodes_keep_the_docker_runtime_while_the_engine_is_down(tmp_path):
    record_runtime(tmp_path / "images", DOCKER)
    assert await auto_choice(tmp_path / "images") == DOCKER


async def test_concurrently_starting_nodes_choose_the_same_runtime(tmp_path):
    choices = [RuntimeChoice("process", str(number)) for number in range(8)]
    recorded = await asyncio.gather(
        *(asyncio.to_thread(record_runtime, tmp_path, c) for c in choices)
    )
    assert set(recorded) == {recorded_runtime(tmp_path)}


async def test_a_record_emptied_by_a_power_failure_is_ignored(tmp_path):
    (tmp_path / RECORD).touch()
    assert await auto_choice(tmp_path) == recorded_runtime(tmp_path)


async def test_node_starts_even_if_the_runtime_choice_cannot_be_saved(tmp_path):
    (tmp_path / f"{RECORD}.partial").symlink_to("/dev/full")
    assert (await auto_choice(tmp_path)).runtime == "process"
    assert recorded_runtime(tmp_path) is None
