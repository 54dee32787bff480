"""Changes of a running pod with kubectl: ephemeral containers and in-place resize."""

import json

import pytest

from tests.support.local_cluster import LocalCluster, attempt

pytestmark = pytest.mark.needs("root")

IMAGE = "python:3.14-slim"
"""The process runtime ignores the image."""


def test_ephemeral_containers_cannot_be_changed_or_removed(cluster: LocalCluster) -> None:
    cluster.kubectl("run", "kept", f"--image={IMAGE}", "--command", "--", "sh", "-c", "sleep 900")
    cluster.kubectl("wait", "pod/kept", "--for=condition=Ready", "--timeout=60s")
    flags = [f"--image={IMAGE}", "--container=once", "--profile=general"]
    cluster.kubectl("debug", "kept", *flags, "--", "sh", "-c", "echo said")
    cluster.kubectl(
        "wait",
        "pod/kept",
        "--for=jsonpath={.status.ephemeralContainerStatuses[0].state.terminated.exitCode}=0",
        "--timeout=20s",
    )
    assert cluster.kubectl("logs", "kept", "-c", "once") == "said\n"
    for patch, message in (
        ([{"op": "remove", "path": "/spec/ephemeralContainers/0"}], "may not be removed"),
        (
            [{"op": "replace", "path": "/spec/ephemeralContainers/0/image", "value": "b"}],
            "may not be changed",
        ),
    ):
        result = attempt(
            "kubectl",
            "patch",
            "pod",
            "kept",
            "--subresource=ephemeralcontainers",
            "--type=json",
            "-p",
            json.dumps(patch),
            env=cluster.environment,
        )
        assert result.returncode == 1
        assert message in result.stderr
    cluster.kubectl("delete", "pod", "kept", "--now")


def test_in_place_resize_changes_requests_and_limits(cluster: LocalCluster) -> None:
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", "sleep 900"],
        "resources": {"requests": {"cpu": "10m"}, "limits": {"cpu": "100m"}},
    }
    tree = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "sized"},
        "spec": {"containers": [container]},
    }
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(tree))
    cluster.kubectl("wait", "pod/sized", "--for=condition=Ready", "--timeout=60s")

    def resize(resources: dict[str, dict[str, str]]) -> None:
        patch = {"spec": {"containers": [{"name": "main", "resources": resources}]}}
        flags = ("--subresource=resize", "-p", json.dumps(patch))
        cluster.kubectl("patch", "pod", "sized", *flags)

    resources = "{.status.containerStatuses[0].resources"
    resize({"requests": {"cpu": "20m"}})
    wait = ("wait", "pod/sized", "--timeout=20s")
    cluster.kubectl(*wait, f"--for=jsonpath={resources}.requests.cpu}}=20m")
    resize({"limits": {"cpu": "200m"}})
    cluster.kubectl(*wait, f"--for=jsonpath={resources}.limits.cpu}}=200m")
    cluster.kubectl("delete", "pod", "sized", "--now")
