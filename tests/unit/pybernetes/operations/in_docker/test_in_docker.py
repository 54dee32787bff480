"""The parts of `pybernetes up --in-docker` that need no Docker."""

import asyncio
import os
import socket

import pytest

from pybernetes.cli import in_docker_up, main
from pybernetes.cli.arguments import without_selection
from pybernetes.cluster.settings import format_flags
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save
from pybernetes.operations.in_docker import agent, container, engine, forwarder, image, ports


@pytest.fixture
def error(tmp_path, monkeypatch, capsys):
    """Run a command that fails, on a machine without Docker; return its message."""
    monkeypatch.setenv("PYBERNETES_DATA_DIR", str(tmp_path))
    monkeypatch.setenv("PATH", "")

    def run(command):
        assert main.main(command.split()) == 1
        return capsys.readouterr().err

    return run


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("up --runtime docker", "--runtime: a cluster in Docker always uses process"),
        ("up --owner 0", "--owner is not supported"),
        ("up --multi-machine", "--multi-machine is not supported"),
        ("up --etcd-cafile ca.crt", "--etcd-cafile is not supported"),
        ("up --docker-login", "--docker-login is not supported"),
        ("up --stores 2", "--stores: Invalid value: 2"),
        ("up --full", "the docker command is not installed"),
        ("restore file --machine-name a", "--machine-name is not supported"),
        ("restore s3://bucket/key", "cannot read from S3"),
        ("env --store", "--store is not supported"),
        ("token create", "`token` is not supported"),
    ],
)
def test_options_unsupported_in_docker_are_refused(tmp_path, error, command, message):
    container.of(tmp_path).save()
    assert message in error(command)


def test_a_variable_with_a_host_directory_is_refused(tmp_path, error, monkeypatch):
    monkeypatch.setenv("PYBERNETES_NODEAGENT_POD_MANIFEST_PATH", str(tmp_path))
    assert f"cannot use {tmp_path} on the host" in error("up --in-docker")


def test_a_remote_engine_is_refused_before_it_is_contacted(error, monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", "ssh://builder.invalid")
    assert "the engine at ssh://builder.invalid is remote" in error("up --in-docker")


@pytest.mark.parametrize(
    "info", ["""echo '{"host": {}}'""", "echo Cannot connect to Podman. >&2; exit 125"]
)
def test_podmans_docker_command_is_refused_by_name(tmp_path_factory, error, monkeypatch, info):
    docker = tmp_path_factory.mktemp("bin") / "docker"
    docker.write_text(f'#!/bin/sh\n[ "$1" = info ] || exit 125\n{info}\n')
    docker.chmod(0o755)
    monkeypatch.setenv("PATH", str(docker.parent))
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    assert "the docker command is Podman" in error("up --in-docker")


async def test_forwarder_waits_for_a_port_that_opens_late(tmp_path, monkeypatch):
    responses = [b"", b"report\n"]

    async def respond(reader, writer):
        await reader.readline()
        writer.write(responses.pop(0))
        writer.close()

    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        waiting = forwarder.Forwarder(tmp_path, listener.getsockname()[1], "token")
        with monkeypatch.context() as impatient:
            impatient.setattr(forwarder, "CONNECT_TIMEOUT_S", 0)
            with pytest.raises(ConnectionRefusedError):
                await waiting.first_report()
        monkeypatch.setattr(forwarder, "CONNECT_RETRY_S", 0.001)
        first_report = asyncio.create_task(waiting.first_report())
        await asyncio.sleep(0)
        async with await asyncio.start_server(respond, sock=listener):
            (_, writer), report = await first_report
            writer.close()
    assert report == b"report\n"


def test_only_a_new_cluster_can_be_put_in_docker(tmp_path, error):
    assert "--base-image needs --in-docker" in error("up --base-image python")
    save(ClusterSpec(tmp_path))
    assert "does not run in Docker" in error("up --in-docker")


def test_in_docker_data_directory_is_not_mistaken_for_a_native_one(tmp_path):
    container.of(tmp_path).save()
    with pytest.raises(ClusterError, match="contains in-docker.json"):
        load(tmp_path)


def test_flags_are_passed_to_the_container_unchanged():
    flags = ["--nodes=2", "--tls-san=a,b", "--no-load-balancer", "--scheduler-config="]
    flags += ["--node-cpu=2", "--node-memory="]
    fields = in_docker_up.given_fields(
        main.build_parser().parse_args(["up", "--in-docker", *flags])
    )
    assert sorted(format_flags(fields)) == sorted(flags)
    command = ["why", "pod", "--data", "d", "-n", "ns", "web", "--name=two", "--namespace=x"]
    assert without_selection(command) == ["why", "pod", "-n", "ns", "web", "--namespace=x"]


def test_docker_needs_no_access_to_the_build_context_or_the_logs(tmp_path, monkeypatch):
    """Docker's snap can use neither /tmp nor hidden directories."""
    script = f"""case "$1 $*" in
        "build "*" -") tar -x -C {tmp_path} ;;
        "cp "*" -") tar -c -C {tmp_path}/inside logs ;;
        *) exit 1 ;;
    esac"""
    (tmp_path / "docker").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    image.build("name", {"inside/logs/store.log": b"ready"}, [])
    container.of(tmp_path).save_logs()
    assert (tmp_path / "logs/store.log").read_text() == "ready"


@pytest.mark.parametrize("endpoint", ["unix:///run/docker.sock", "tcp://[::1]:2375", ":2375"])
def test_local_engines_are_accepted(endpoint):
    assert engine.endpoint_restriction(endpoint) is None


@pytest.mark.parametrize(
    ("info", "fix"),
    [
        ({"ServerErrors": ["dial unix: connect: permission denied"]}, "usermod -aG docker"),
        ({"ServerErrors": ["Cannot connect to the Docker daemon"]}, "start docker"),
        ({"ServerVersion": "28", "SecurityOptions": ["name=rootless"]}, "up` without Docker"),
    ],
)
def test_an_unusable_engine_is_reported_with_a_fix(info, fix):
    assert fix in engine.info_restriction(info, "", "unix:///run/docker.sock").fix


def test_only_listeners_reachable_on_loopback_are_forwarded():
    rows = ["0: 0100007F:0050 - 0A", "1: 0A00600A:0035 - 0A", "2: 00000000:1F90 - 0A"]
    assert list(agent.listening_ports([*rows, "3: 0100007F:0016 - 01"])) == [80, 8080]


def test_port_in_use_falls_back_to_another_loopback_port():
    with socket.create_server(("127.0.0.1", 0)) as busy:
        port = busy.getsockname()[1]
        assert ports.choose(port, port, {port + 1}) > port + 1
        with ports.listen(port, port) as other:
            assert other.getsockname()[0] == "127.0.0.1"
            assert other.getsockname()[1] != port
