"""Pods on a Docker Engine with today's defaults: after `up`, and as kind-action's default."""

import json
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.image_layers import Entry, busybox, image, layer
from tests.support.image_registry import ImageRegistry
from tests.support.machines.clusters import IMAGE, READY_TIMEOUT, busybox_archive, load_busybox
from tests.support.machines.lab import Lab, Machine
from tests.support.machines.recent_docker import OPEN_FILES_MAX, start_docker
from tests.support.machines.systemd_machine import SystemdMachine
from tests.support.waiting import until

from ..cluster.action_runner import Runner

pytestmark = [pytest.mark.timeout(600), pytest.mark.needs("recent-docker", "busybox")]

DOCKERFILE = f"""FROM {IMAGE}
HEALTHCHECK --interval=1s CMD ["true"]
CMD ["httpd", "-f"]
"""
NO_GRACE = '--overrides={"spec": {"terminationGracePeriodSeconds": 0}}'
ALLOW_SUDO = """
echo 'nobody ALL=(ALL) NOPASSWD:ALL' >>/etc/sudoers
sed -i '/^root:/s|:/root:|:/run/root:|' /etc/passwd
mkdir /run/root
echo "127.0.0.1 $HOSTNAME" >>/etc/hosts
chown nobody /run/docker.sock
"""
KIND_CONFIG = """
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
containerdConfigPatches:
- |
  [plugins."io.containerd.grpc.v1.cri".registry]
  configs."{registry}".auth = {{username = "jo", password = "secret"}}
"""


@pytest.fixture
def machine(lab: Lab) -> SystemdMachine:
    machine = lab.add_with_systemd("one")
    start_docker(machine)
    return machine


@pytest.fixture
def registry(machine: Machine) -> Iterator[ImageRegistry]:
    with machine.call(ImageRegistry) as server:
        yield server


def run_pod(machine: Machine, name: str, image_name: str) -> set[str]:
    """Run a pod until it is Ready; return the reasons of its events."""
    machine.kubectl("run", name, f"--image={image_name}", NO_GRACE)
    machine.kubectl("wait", f"pod/{name}", "--for=condition=Ready", READY_TIMEOUT)
    until(lambda: "Started" in event_reasons(machine, name))
    return event_reasons(machine, name)


def event_reasons(machine: Machine, pod: str) -> set[str]:
    events = machine.kubectl_json("get", "events", f"--field-selector=involvedObject.name={pod}")
    return {event["reason"] for event in events["items"]}


@pytest.mark.core
def test_no_strict_pulls_no_built_or_loaded_image_even_after_a_restart(
    machine: SystemdMachine, registry: ImageRegistry
) -> None:
    machine.pybernetes("up", "--nodes=1", "--no-strict")
    load_busybox(machine)
    context = machine.directory / "shop"
    context.mkdir()
    (context / "Dockerfile").write_text(DOCKERFILE)
    name = f"{registry.host}/shop"
    machine.pybernetes("build", "-t", name, context)
    assert machine.run("docker", "image", "inspect", "--format={{len .RepoDigests}}", name) == "1\n"
    assert "Pulling" not in run_pod(machine, "built", name)

    # Open files, HEALTHCHECK, and the network.
    limits = "grep 'open files' /proc/1/limits /proc/self/limits"
    for line in machine.kubectl("exec", "built", "--", "sh", "-c", limits).splitlines():
        assert line.split()[3:5] == [str(OPEN_FILES_MAX)] * 2
    assert "health" not in machine.run("docker", "ps", "--format={{.Status}}")
    machine.kubectl("expose", "pod/built", "--port=80")
    fetch = ("kubectl", "exec", "built", "--", "timeout", "10", "wget", "-qO-", "built")
    until(lambda: "404 Not Found" in machine.attempt(*fetch).stderr)
    machine.kubectl("delete", "pod/built")  # Docker would wait for it to stop

    # The node waits for Docker, and says so once for each cause.
    machine.systemctl("stop", "docker")
    machine.kubectl("wait", "nodes", "--all", "--for=condition=Ready=false", READY_TIMEOUT)
    start_docker(machine)
    machine.kubectl("wait", "nodes", "--all", "--for=condition=Ready", READY_TIMEOUT)
    lines = (machine.data_dir / "logs/node-1.log").read_text().splitlines()
    causes = [line.partition("why=")[2] for line in lines if "stream interrupted" in line]
    assert len(causes) == len(set(causes)) > 0

    machine.pybernetes("down")
    machine.pybernetes("up")
    assert "Pulling" not in run_pod(machine, "restarted", name)
    assert registry.requests == []

    # Once the name is the registry's again, `Always` asks the registry.
    pushed = image(busybox(), Env=["PATH=/bin"], Cmd=["sleep", "600"], User="7")
    registry.add("shop:latest", pushed)
    machine.run("docker", "pull", name)
    assert "Pulling" in run_pod(machine, "pulled", name)
    # Docker 28 reports no USER for this image, since a loaded one had its layer already.
    assert machine.kubectl("exec", "pulled", "--", "id", "-u") == "7\n"
    assert machine.run("docker", "ps", "--quiet", "--filter=status=created") == ""


def test_a_copy_pulls_only_what_its_original_has_pulled(
    machine: SystemdMachine, registry: ImageRegistry
) -> None:
    machine.pybernetes("up", "--nodes=1", "--no-strict")
    load_busybox(machine)
    (machine.directory / "Dockerfile").write_text(DOCKERFILE)
    built = f"{registry.host}/built"
    pulled = f"{registry.host}/pulled"
    machine.pybernetes("build", "-t", built, machine.directory)
    other_layer = layer(Entry("other"))  # Docker 28 cannot save a layer that it had loaded before
    registry.add("pulled:latest", image(other_layer, Cmd=["none"]))
    machine.run("docker", "pull", pulled)
    for name, reference in (("built", built), ("pulled", pulled)):
        machine.kubectl("create", "deployment", name, f"--image={reference}", "--replicas=0")
    archive = machine.directory / "saved.tar"
    machine.pybernetes("save", archive)
    machine.pybernetes("down", "--purge")

    machine.pybernetes("up", f"--from={archive}")
    assert "Pulling" not in run_pod(machine, "built", built)
    machine.kubectl("delete", "pod/built")
    registry.requests.clear()
    machine.kubectl("run", "pulled", f"--image={pulled}")
    until(lambda: any("/pulled/manifests/" in each.path for each in registry.requests))


@pytest.fixture
def runner(machine: SystemdMachine) -> Iterator[Runner]:
    """A runner whose user has sudo and Docker."""
    machine.run("bash", "-ec", ALLOW_SUDO)
    # sudo resets the PATH, and a runner's only client is the recent one.
    recent_client = shutil.which("docker", path=machine.env["PATH"])
    machine.run("mount", "--bind", str(recent_client), str(shutil.which("docker")))
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        machine.kubeconfig = Path(home, ".kube/config")
        machine.env["PATH"] = f"{home}/pybernetes/bin:{machine.env['PATH']}"
        yield Runner(machine, Path(home))


@pytest.mark.needs("sudo", "setpriv", "node")
def test_the_action_runs_only_the_images_of_docker_that_were_loaded(runner: Runner) -> None:
    machine = runner.machine
    (runner.home / "image.tar").write_bytes(busybox_archive())
    client = json.loads(machine.run("kubectl", "version", "--client", "-o=json"))["clientVersion"]
    result = runner.action("main", kubectl_version=client["gitVersion"])
    assert result.returncode == 0, result.stdout + result.stderr
    runner.step(f"""
        docker load --input=image.tar
        docker commit $(docker create {IMAGE} httpd -f) localhost:1/shop:1""")
    machine.kubectl("run", "forgotten", "--image=localhost:1/shop:1", NO_GRACE)
    until(lambda: "Failed" in event_reasons(machine, "forgotten"))
    runner.step("kind load docker-image localhost:1/shop:1 --name=chart-testing")
    assert "Pulling" not in run_pod(machine, "loaded", "localhost:1/shop:1")


@pytest.mark.needs("sudo", "setpriv", "node")
def test_the_action_on_docker_uses_loaded_images_and_logins(
    runner: Runner, registry: ImageRegistry
) -> None:
    machine = runner.machine
    machine.env["PYBERNETES_KIND_RUNTIME"] = "docker"
    machine.env["PYBERNETES_NODEAGENT_REGISTRY_MIRRORS"] = "localhost:1=127.0.0.1:2"
    (runner.home / "kind.yaml").write_text(KIND_CONFIG.format(registry=registry.host))
    (runner.home / "image.tar").write_bytes(busybox_archive())
    client = json.loads(machine.run("kubectl", "version", "--client", "-o=json"))["clientVersion"]
    result = runner.action("main", config="kind.yaml", kubectl_version=client["gitVersion"])
    assert result.returncode == 0, result.stdout + result.stderr
    (node,) = machine.kubectl_json("get", "nodes")["items"]
    assert node["status"]["nodeInfo"]["containerRuntimeVersion"].startswith("docker://")

    runner.step(f"""
        docker load --input=image.tar
        container=$(docker create {IMAGE} httpd -f)
        docker commit $container localhost:1/shop:1
        docker rm $container
        kind load docker-image localhost:1/shop:1 --name=chart-testing""")
    assert "Pulling" not in run_pod(machine, "loaded", "localhost:1/shop:1")

    registry.logins = {"jo:secret"}
    private = registry.add("app:1", image(busybox(), Env=["PATH=/bin"], Cmd=["sleep", "600"]))
    assert "Pulling" in run_pod(machine, "private", private)

    machine.kubectl("run", "mirrored", "--image=localhost:1/missing:1", NO_GRACE)
    until(lambda: "RegistryMirrorIgnored" in event_reasons(machine, "mirrored"))

    assert runner.action("post").returncode == 0
    assert machine.run("docker", "ps", "--all", "--quiet") == ""
