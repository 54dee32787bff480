"""Requests to and responses from Docker and CRI runtimes."""

import asyncio
import errno
import json
import socket
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.rpc.cri import v1_pb2 as pb
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.pods.observed import Image, Limits, Phase
from pybernetes.services.nodeagent.core.pods.security import Security, non_root_violation
from pybernetes.services.nodeagent.runtime.cri import logs, messages, network
from pybernetes.services.nodeagent.runtime.cri.sessions import ExecSession, exit_code
from pybernetes.services.nodeagent.runtime.docker.engine import api_version
from pybernetes.services.nodeagent.runtime.docker.images import pull_error
from pybernetes.services.nodeagent.runtime.docker.trees import (
    container_tree,
    limits_of,
    privileges,
    sandbox_tree,
    ulimits,
)
from pybernetes.services.nodeagent.runtime.protocol import (
    BoundMount,
    ContainerConfig,
    SandboxConfig,
)
from pybernetes.services.nodeagent.runtime.sandbox_files import SandboxFiles

NODE = Config(node_name="n1", bridge="b1")
POD = SandboxConfig(uid="u1", name="web", namespace="default", hostname="web", ip="10.1.1.2")
RUN = ContainerConfig(name="main", attempt=2, image="app:1")
IMAGE = Image("sha256:1", (), 0, user="100:200")


def test_security_context_maps_to_docker_host_config() -> None:
    assert privileges(Security(), "") == {
        "Privileged": False,
        "CapAdd": [],
        "CapDrop": [],
        "SecurityOpt": ["seccomp=unconfined"],
        "ReadonlyRootfs": False,
    }
    strict = Security(no_new_privileges=True, seccomp="own.json", apparmor="web", masked_proc=False)
    config = privileges(strict, "{}")
    assert config["SecurityOpt"] == ["no-new-privileges", "seccomp={}", "apparmor=web"]
    assert (config["MaskedPaths"], config["ReadonlyPaths"]) == ([], [])
    assert privileges(Security(seccomp="RuntimeDefault"), "")["SecurityOpt"] == []


@pytest.mark.parametrize("has_selinux", [False, True])
def test_docker_containers_get_no_selinux_label(has_selinux: bool) -> None:
    sandbox = sandbox_tree(NODE, POD, has_selinux=has_selinux)
    container = container_tree(NODE, POD, RUN, [], "", "", has_selinux=has_selinux)
    for tree in (sandbox, container):
        assert ("label=disable" in tree["HostConfig"]["SecurityOpt"]) == has_selinux


def test_docker_runs_no_healthcheck() -> None:
    assert container_tree(NODE, POD, RUN, [], "", "")["Healthcheck"] == {"Test": ["NONE"]}


@pytest.mark.parametrize(
    ("soft", "hard", "expected"),
    [(1024, 524288, 524288), (1024, 1024, 1024), (1024, 1 << 30, 1 << 20), (1 << 30,) * 3],
)
def test_docker_soft_limit_of_open_files_is_raised_and_never_lowered(soft, hard, expected) -> None:
    limits = f"Max processes   7   7   processes\nMax open files   {soft}   {hard}   files\n"
    assert ulimits(limits) == [{"Name": "nofile", "Soft": expected, "Hard": hard}]


def test_docker_cpu_limit_may_exceed_the_hosts_cpus() -> None:
    assert limits_of(Limits(64_000, 1 << 20, 500)) == {
        "CpuShares": 512,
        "CpuQuota": 6_400_000,
        "CpuPeriod": 100_000,
        "Memory": 1 << 20,
        "MemorySwap": 1 << 20,
    }


def test_container_mount_overrides_the_sandboxs_etc_file(tmp_path: Path) -> None:
    files = SandboxFiles(tmp_path)
    files.save(POD)
    assert files.load("u1") == POD
    with_mount = ContainerConfig(
        name="main", attempt=0, image="x", mounts=[BoundMount("/here", "/etc/hostname/")]
    )
    assert [each.target for each in files.mounts("u1", RUN)] == ["/etc/hostname"]
    assert [each.source for each in files.mounts("u1", with_mount)] == ["/here"]
    assert files.load("unknown").name == ""


@pytest.mark.parametrize(
    ("pod", "target", "expected"),
    [
        ({}, "", (pb.POD, pb.CONTAINER, pb.POD)),
        ({"share_processes": True}, "", (pb.POD, pb.POD, pb.POD)),
        ({"share_processes": True}, "abc", (pb.POD, pb.TARGET, pb.POD)),
        ({"host_network": True, "host_pid": True, "host_ipc": True}, "", (pb.NODE,) * 3),
    ],
)
def test_cri_namespace_options_follow_the_pod_spec(
    pod: dict[str, bool], target: str, expected: tuple[int, ...]
) -> None:
    sandbox = SandboxConfig(uid="u", name="w", namespace="n", hostname="w", ip="", **pod)
    config = messages.container_config(NODE, sandbox, RUN, [], IMAGE, "", target)
    options = config.linux.security_context.namespace_options
    assert (options.network, options.pid, options.ipc) == expected
    assert options.target_id == target


def test_cri_gets_the_images_user_without_its_group() -> None:
    in_group = replace(RUN, group=7)
    image_with_user = Image("sha256:1", (), 0, user="web")
    no_user = Image("sha256:1", (), 0)
    actual = []
    for run, image in (
        (RUN, IMAGE),
        (in_group, IMAGE),
        (in_group, image_with_user),
        (in_group, no_user),
    ):
        config = messages.container_config(NODE, POD, run, [], image, "", "").linux.security_context
        user = config.run_as_user.value if config.HasField("run_as_user") else None
        actual.append((user, config.run_as_username, config.run_as_group.value))
    assert actual == [(100, "", 0), (100, "", 7), (None, "web", 7), (0, "", 7)]


def test_docker_gets_the_images_user_without_its_group() -> None:
    assert container_tree(NODE, POD, RUN, [], IMAGE.user, "")["User"] == "100"
    in_group = replace(RUN, group=7)
    assert container_tree(NODE, POD, in_group, [], IMAGE.user, "")["User"] == "100:7"


def test_cri_container_status_is_parsed() -> None:
    config = pb.ContainerStatus(
        id="abc",
        metadata=pb.ContainerMetadata(name="main", attempt=3),
        state=pb.CONTAINER_EXITED,
        started_at=1_000_000_000,
        finished_at=2_000_000_000,
        exit_code=137,
        reason="OOMKilled",
    )
    run = messages.run_of(config, "containerd", 0, Limits())
    assert (run.id, run.attempt, run.phase) == ("containerd://abc", 3, Phase.EXITED)
    assert (run.exit_code, run.reason) == (137, "OOMKilled")
    assert run.finished_at is not None
    assert (run.finished_at - run.started_at).total_seconds() == 1


def test_cri_resource_limits_round_trip() -> None:
    for limits in (Limits(), Limits(1500, 1 << 30, 250), Limits(10, 0, 1)):
        parsed = messages.limits_of(messages.resources_of(limits))
        assert messages.resources_of(parsed) == messages.resources_of(limits)


@pytest.mark.parametrize(
    ("status", "code"),
    [
        ({"status": "Success"}, 0),
        ({"status": "Failure", "details": {"causes": [{"reason": "ExitCode", "message": "7"}]}}, 7),
        ({"status": "Failure", "message": "no such program"}, 126),
        (None, 126),
    ],
)
def test_exec_exit_code_is_parsed_from_the_status(
    status: dict[str, object] | None, code: int
) -> None:
    assert exit_code(json.dumps(status).encode() if status else b"") == code


def test_cni_config_is_active_unless_another_sorts_first(tmp_path: Path) -> None:
    config = {"PluginDirs": [f"{tmp_path}/bin"], "PluginConfDir": f"{tmp_path}/net.d"}
    dirs = network.cni_dirs({"cniconfig": json.dumps(config)})
    assert network.cni_dirs({}).plugins == Path("/opt/cni/bin")
    assert not network.is_active(dirs)
    network.install(dirs)
    assert network.is_active(dirs)
    (dirs.configurations / "05-other.conflist").touch()
    assert not network.is_active(dirs)


def test_log_rotation_keeps_at_most_the_configured_files(tmp_path: Path) -> None:
    log = tmp_path / "log"
    for number in range(4):
        log.write_text(str(number))
        logs.rotate_files(log, 3)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {
        "log.1": "3",
        "log.2": "2",
    }


@pytest.mark.parametrize(
    ("user", "image_user", "text"),
    [
        (0, "100", "container's runAsUser breaks non-root policy"),
        (7, "", ""),
        (None, "100:0", ""),
        (None, "", "container has runAsNonRoot and image will run as root"),
        (None, "0:5", "container has runAsNonRoot and image will run as root"),
    ],
)
def test_run_as_non_root_rejects_root_from_the_pod_or_the_image(
    user: int | None, image_user: str, text: str
) -> None:
    assert non_root_violation(user, image_user) == text


@pytest.mark.parametrize(
    ("oldest", "newest", "expected"),
    [("1.12", "1.41", "v1.41"), ("1.44", "1.52", "v1.45"), ("1.50", "1.60", "v1.50")],
)
def test_docker_api_version_is_the_closest_to_the_tested_one(
    oldest: str, newest: str, expected: str
) -> None:
    assert api_version({"MinAPIVersion": oldest, "ApiVersion": newest}) == expected


def test_pull_error_is_parsed_from_both_the_legacy_and_current_field() -> None:
    lines = [{"error": "denied"}, {"errorDetail": {"message": "denied"}}, {"status": "Pulling"}]
    assert [pull_error(each) for each in lines] == ["denied", "denied", ""]


async def test_cri_exec_closes_its_connection_if_the_command_cannot_be_killed() -> None:
    async def end() -> None:
        raise OSError(errno.EMFILE, "Too many open files")

    ours, theirs = socket.socketpair()
    with theirs:
        reader, writer = await asyncio.open_connection(sock=ours)
        session = ExecSession(reader, writer, tty=False, stdin=False)
        session.end = end
        with pytest.raises(OSError, match="Too many open files"):
            await session.close()
        assert writer.is_closing()


def test_cri_gets_variables_that_are_not_utf_8() -> None:
    sandbox = SandboxConfig(uid="u", name="w", namespace="n", hostname="w", ip="")
    run = replace(RUN, env={"A": b"\xff".decode(errors="surrogateescape")})
    config = messages.container_config(NODE, sandbox, run, [], IMAGE, "", "")
    assert [each.value for each in config.envs] == [b"\xff"]
