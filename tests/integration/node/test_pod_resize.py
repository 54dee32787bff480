"""In-place pod resize, checked through the cgroup files inside the containers."""

import json
import uuid
from typing import Any

import pytest

from tests.support.local_cluster import LocalCluster
from tests.support.python_image import IMAGE

pytestmark = pytest.mark.needs("root")

Sizes = dict[str, tuple[str, str]]
"""CPU and memory by container name."""
PRINT_LIMITS = """
from pathlib import Path
top = Path("/sys/fs/cgroup")
def read(*names):
    return next((top / each).read_text().split()[0] for each in names if (top / each).exists())
print(read("memory/memory.limit_in_bytes", "memory.max"))
print(read("cpu/cpu.cfs_quota_us", "cpu,cpuacct/cpu.cfs_quota_us", "cpu.max"))
"""
BEFORE: Sizes = {"c1": ("20m", "32Mi"), "c2": ("30m", "48Mi"), "c3": ("40m", "64Mi")}
MIB = 1 << 20
QUOTA_US_PER_MILLICORE = 100
"""Microseconds of CFS quota per millicore, with a period of 100 ms."""


def resources(cpu: str, memory: str) -> dict[str, Any]:
    amounts = {"cpu": cpu, "memory": memory}
    return {"requests": amounts, "limits": amounts}


def spec_of(sizes: Sizes) -> list[dict[str, Any]]:
    return [{"name": name, "resources": resources(*size)} for name, size in sizes.items()]


@pytest.fixture
def pod(cluster: LocalCluster) -> Any:
    """A Guaranteed pod of three containers."""
    name = f"sized-{uuid.uuid4().hex[:6]}"
    program = {"image": IMAGE, "command": ["sh", "-c", "while :; do sleep 0.2; done"]}
    manifest = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "containers": [{**each, **program} for each in spec_of(BEFORE)],
        },
    }
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))
    cluster.kubectl("wait", f"pod/{name}", "--for=condition=Ready", "--timeout=60s")
    yield name
    cluster.kubectl("delete", "pod", name, "--now")


@pytest.mark.parametrize(
    "after",
    [
        {"c1": ("40m", "64Mi"), "c2": ("50m", "64Mi"), "c3": ("20m", "32Mi")},
        {"c1": ("25m", "40Mi"), "c2": ("20m", "32Mi"), "c3": ("20m", "32Mi")},
    ],
    ids=["more-in-all", "less-in-all"],
)
def test_several_containers_are_resized_in_one_patch(
    cluster: LocalCluster, pod: str, after: Sizes
) -> None:
    patch = {"spec": {"containers": spec_of(after)}}
    cluster.kubectl("patch", "pod", pod, "--subresource=resize", "-p", json.dumps(patch))
    for number, (cpu, _) in enumerate(after.values()):
        jsonpath = f"{{.status.containerStatuses[{number}].resources.limits.cpu}}={cpu}"
        cluster.kubectl("wait", f"pod/{pod}", f"--for=jsonpath={jsonpath}", "--timeout=90s")
    status = cluster.kubectl_json("get", "pod", pod)["status"]
    assert not [each for each in status["conditions"] if "Resize" in each["type"]]
    for each in status["containerStatuses"]:
        expected = resources(*after[each["name"]])
        assert each["resources"] == expected
        assert each["allocatedResources"] == expected["requests"]
        assert each["restartCount"] == 0
    for name, (cpu, memory) in after.items():
        limits = cluster.kubectl(
            "exec", pod, "-c", name, "--", "python3", "-c", PRINT_LIMITS
        ).split()
        quota = int(cpu.removesuffix("m")) * QUOTA_US_PER_MILLICORE
        assert limits == [str(int(memory.removesuffix("Mi")) * MIB), str(quota)]


def test_pod_level_resources_are_enforced_and_resized(cluster: LocalCluster) -> None:
    def limited(cpu: str, memory: str) -> dict[str, Any]:
        return {"spec": {"resources": resources(cpu, memory)}}

    program = ["sh", "-c", "while :; do sleep 0.2; done"]
    manifest = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "whole"},
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "main", "image": IMAGE, "command": program}],
            **limited("50m", "48Mi")["spec"],
        },
    }
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))
    cluster.kubectl("wait", "pod/whole", "--for=condition=Ready", "--timeout=60s")
    read_limits = ("exec", "whole", "--", "python3", "-c", PRINT_LIMITS)
    assert cluster.kubectl(*read_limits).split() == [str(48 * MIB), "5000"]
    patch = json.dumps(limited("80m", "64Mi"))
    cluster.kubectl("patch", "pod", "whole", "--subresource=resize", "-p", patch)
    jsonpath = "{.status.resources.limits.memory}=64Mi"
    cluster.kubectl("wait", "pod/whole", f"--for=jsonpath={jsonpath}", "--timeout=90s")
    assert cluster.kubectl(*read_limits).split() == [str(64 * MIB), "8000"]
    cluster.kubectl("delete", "pod", "whole", "--now")
