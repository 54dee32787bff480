"""The settings for images where Docker runs: each has its effect, or `up` refuses it."""

import json
import os
import uuid
from contextlib import ExitStack

import pytest

from pybernetes.testing.ports import free_port
from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt, failing, run
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, pytest.mark.needs("kubectl"), pytest.mark.timeout(240)]

UNREACHABLE_REGISTRY = "localhost:1"


class Shell:
    """Runs commands for a cluster that has no --runtime."""

    def __init__(self, directory):
        self.cluster = LocalCluster(directory / "cluster")
        self.data_dir_flag = f"--data-dir={self.cluster.data_dir}"

    def run(self, *arguments):
        result = attempt(PYBERNETES, *arguments, self.data_dir_flag)
        assert result.returncode == 0, result.stderr
        return result.stdout + result.stderr

    def up(self, *flags):
        return self.run(
            "up", "--nodes=1", f"--api-port={free_port()}", f"--owner={os.getpid()}", *flags
        )

    def start_pod(self, name, image, *flags):
        until(lambda: "default" in self.cluster.kubectl("get", "serviceaccounts"))
        command = ("--command", "--", "true")
        self.cluster.kubectl("run", name, f"--image={image}", "--restart=Never", *flags, *command)

    def outcome(self, name):
        """Return why a pod's container has ended or waits."""
        status = self.cluster.kubectl_json("get", "pod", name)["status"]
        states = [container["state"] for container in status.get("containerStatuses", ())]
        reasons = [details.get("reason") for state in states for details in state.values()]
        return next(iter(reasons), None)


@pytest.fixture
def shell(tmp_path):
    instance = Shell(tmp_path)
    yield instance
    instance.run("down", "--purge")


@pytest.fixture(params=["build", "load"])
def provide_latest(request, tmp_path):
    """Builds or loads a `:latest` image; returns its name and the command's output."""
    base, built = (f"{UNREACHABLE_REGISTRY}/{uuid.uuid4().hex}:latest" for _ in range(2))
    (tmp_path / "base.tar").write_bytes(archive(base, busybox(), Env=["PATH=/bin"]))
    (tmp_path / "app").mkdir()
    (tmp_path / "app/Dockerfile").write_text(f"FROM {base}\nENV BUILT=1\n")

    def provide(shell):
        output = shell.run("load", tmp_path / "base.tar")
        stack.callback(run, "docker", "rmi", "--force", base)
        if request.param == "load":
            return base, output
        output = shell.run("build", f"--tag={built}", tmp_path / "app")
        stack.callback(run, "docker", "rmi", "--force", built)
        return built, output

    with ExitStack() as stack:
        yield provide


def test_a_local_latest_image_is_pulled_and_every_hint_names_the_fix(provide_latest, shell):
    assert "Runtime: docker" in shell.up()
    image, output = provide_latest(shell)
    assert "IfNotPresent" in output
    shell.start_pod("always", image)
    shell.start_pod("fixed", image, "--image-pull-policy=IfNotPresent")
    until(lambda: shell.outcome("always") in ("ErrImagePull", "ImagePullBackOff"))
    until(lambda: shell.outcome("fixed"), "Completed")
    events = ("get", "events", "--field-selector=involvedObject.name=always")
    until(lambda: "IfNotPresent" in json.dumps(shell.cluster.kubectl_json(*events)))
    assert "IfNotPresent" in attempt(PYBERNETES, "why", "pod/always", shell.data_dir_flag).stdout


def test_no_strict_keeps_a_local_latest_image(provide_latest, shell):
    assert "Runtime: docker" in shell.up("--no-strict")
    image, _ = provide_latest(shell)
    shell.start_pod("always", image)
    until(lambda: shell.outcome("always"), "Completed")


def test_the_programs_of_the_host_get_the_process_runtime(shell):
    shell.up("--images=never")
    assert shell.cluster.spec.runtime == "process"
    shell.start_pod("on-host", f"{UNREACHABLE_REGISTRY}/missing:1")
    until(lambda: shell.outcome("on-host"), "Completed")


def test_a_cluster_on_docker_refuses_the_programs_of_the_host(shell):
    refusal = "--images auto: the docker runtime cannot run the host's programs"
    assert refusal in failing("up", "--runtime=docker", "--images=auto", shell.data_dir_flag)
    shell.up()
    shell.run("down")
    assert refusal in failing("up", "--images=auto", shell.data_dir_flag)
