"""The mirror and the login of a kind config serve pods and builds."""

import pytest

from tests.support.image_layers import busybox, image
from tests.support.image_registry import ImageRegistry
from tests.support.machines.clusters import READY_TIMEOUT
from tests.support.machines.lab import Lab
from tests.support.waiting import until

pytestmark = [pytest.mark.timeout(300), pytest.mark.needs("busybox")]

REGISTRY = "localhost:1"
"""Nothing listens there."""
CONFIG = """
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
containerdConfigPatches:
- |
  [plugins."io.containerd.grpc.v1.cri".registry]
  mirrors."{registry}".endpoint = ["http://{mirror}/v2/hub"]
  configs."{mirror}".auth = {{username = "jo", password = "of-mirror"}}
"""


def test_pods_and_builds_pull_from_the_mirror_and_why_names_it(lab: Lab) -> None:
    machine = lab.add("one")
    machine.env |= {"PYBERNETES_KIND_RUNTIME": "process"}
    with machine.call(ImageRegistry) as mirror:
        mirror.logins = {"jo:of-mirror"}
        mirror.add("hub/app:1", image(busybox(), Env=["PATH=/bin"], Cmd=["sleep", "600"]))
        mirror.add("hub/base:1", image(busybox()))
        config = CONFIG.format(registry=REGISTRY, mirror=mirror.host)
        (machine.directory / "kind.yaml").write_text(config)
        created = machine.attempt("pybernetes", "kind", "create", "cluster", "--config=kind.yaml")
        assert (created.returncode, "containerdConfigPatches" in created.stderr) == (0, False)
        machine.pybernetes("down", "--name=kind-kind")
        machine.pybernetes("up", "--name=kind-kind")

        machine.kubectl("run", "app", f"--image={REGISTRY}/app:1")
        machine.kubectl("run", "missing", f"--image={REGISTRY}/missing:1")
        machine.kubectl("wait", "pod/app", "--for=condition=Ready", READY_TIMEOUT)
        why = ("pybernetes", "why", "--name=kind-kind", "pod/missing")
        until(lambda: f"Check the mirror {mirror.host}/v2/hub" in machine.attempt(*why).stdout)
        for text in (machine.attempt(*why).stdout, machine.kubectl("get", "events")):
            assert f"mirror {mirror.host}/v2/hub: " in text
            assert f"registry {REGISTRY}: " in text

        context = machine.directory / "shop"
        context.mkdir()
        (context / "Dockerfile").write_text(f"FROM {REGISTRY}/base:1\n")
        machine.pybernetes("build", "--name=kind-kind", "-t", "shop", context)
        assert any("/hub/base/blobs/" in request.path for request in mirror.requests)

    machine.pybernetes("kind", "export", "logs", "logs")
    files = [path for path in (machine.directory / "logs").rglob("*") if path.is_file()]
    assert files
    assert [path for path in files if b"of-mirror" in path.read_bytes()] == []
