"""DRA ResourceClaims in a full cluster.

The tests write the objects of a driver or external allocator.
"""

import asyncio
import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.api.core_v1 import Event, Pod, ResourceQuota
from pybernetes.api.resource_v1 import ResourceClaim
from pybernetes.contracts import local_volumes
from pybernetes.machinery.errors import Forbidden
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Pyb
from tests.support.local_cluster import LocalCluster

pytestmark = [
    pytest.mark.needs("root"),
]

DRIVER = "gpu.example.com"
VERSION = "resource.k8s.io/v1"
FINALIZER = "resource.kubernetes.io/delete-protection"
CLASS = {"apiVersion": VERSION, "kind": "DeviceClass", "metadata": {"name": "gpu"}}
DEVICES = {"devices": {"requests": [{"name": "one", "exactly": {"deviceClassName": "gpu"}}]}}
TEMPLATE = {
    "apiVersion": VERSION,
    "kind": "ResourceClaimTemplate",
    "metadata": {"name": "one-gpu"},
    "spec": {"spec": DEVICES},
}
CLAIM = {
    "apiVersion": VERSION,
    "kind": "ResourceClaim",
    "metadata": {"name": "shared"},
    "spec": DEVICES,
}


@pytest.fixture(scope="module", autouse=True)
def driver(small_cluster: LocalCluster) -> Iterator[None]:
    """A driver that prepares devices on the only node."""
    node = small_cluster.kubectl_json("get", "node", "node-1")
    data_dir = Path(node["metadata"]["annotations"][local_volumes.ROOT]).parent
    socket = data_dir / "plugins_registry" / "gpu.sock"
    args = ["-m", "pybernetes.testing.dra_driver", DRIVER, str(socket)]
    with subprocess.Popen([sys.executable, *args]) as process:
        try:
            yield
            # Without the driver the node could never release these pods, and the shared cluster
            # would never settle again.
            asyncio.run(settle(small_cluster))
        finally:
            process.terminate()


async def settle(cluster: LocalCluster) -> None:
    async with cluster.components() as components:
        await components.settle()


def pod(name: str, *command: str, **entry: Any) -> Json:
    container = {
        "name": "main",
        "image": "shell:1",
        "command": command,
        "resources": {"claims": [{"name": "gpu"}]},
    }
    spec = {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 0,
        "containers": [container],
        "resourceClaims": [{"name": "gpu", **entry}],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def gpus(pool: str, *taints: Json, count: int = 1) -> Json:
    """Return the ResourceSlice that a driver would publish."""
    devices = [{"name": f"gpu-{number}", "taints": taints} for number in range(count)]
    spec = {
        "driver": DRIVER,
        "pool": {"name": pool, "generation": 1, "resourceSliceCount": 1},
        "allNodes": True,
        "devices": devices,
    }
    return {
        "apiVersion": VERSION,
        "kind": "ResourceSlice",
        "metadata": {"name": pool},
        "spec": spec,
    }


def allocate(pyb: Pyb, claim: str) -> None:
    device = {"request": "one", "driver": DRIVER, "pool": pyb.namespace}
    results = [{**device, "device": "gpu-0"}]
    finalizer_patch = {"metadata": {"finalizers": [FINALIZER]}}
    status = {"status": {"allocation": {"devices": {"results": results}}}}
    patch = ("patch", "resourceclaim", claim, "--type=merge")
    pyb.kubectl(*patch, f"-p={json.dumps(finalizer_patch)}")
    pyb.kubectl(*patch, "--subresource=status", f"-p={json.dumps(status)}")


def claim_of(pyb: Pyb, name: str) -> str:
    claiming_pod = pyb.wait(Pod, name, lambda pod: pod.status.resource_claim_statuses)
    (claim_status,) = claiming_pod.status.resource_claim_statuses
    assert claim_status.name == "gpu"
    assert claim_status.resource_claim_name is not None
    return claim_status.resource_claim_name


def unschedulable_message(pending_pod: Pod) -> str:
    scheduled = (each for each in pending_pod.status.conditions if each.type == "PodScheduled")
    return next((each.message for each in scheduled if each.status == "False"), "")


def events(pyb: Pyb, reason: str) -> list[str]:
    return [each.message for each in pyb.list(Event) if each.reason == reason]


def test_claim_from_a_template_gates_its_pod_and_is_deleted_with_it(pyb: Pyb) -> None:
    pyb.apply(pod("job", "sh", "-c", "echo $CLAIM", resourceClaimTemplateName="one-gpu"))
    pyb.settle()
    assert events(pyb, "FailedResourceClaimCreation") == [
        'PodResourceClaim gpu: resource claim template "one-gpu": '
        'resourceclaimtemplate.resource.k8s.io "one-gpu" not found'
    ]
    assert events(pyb, "FailedScheduling") == []

    pyb.apply(TEMPLATE)
    name = claim_of(pyb, "job")
    assert name.startswith("job-gpu-")
    pyb.wait(
        Pod, "job", lambda found: "device class gpu does not exist" in unschedulable_message(found)
    )
    pyb.apply(CLASS)
    pyb.wait(
        Pod, "job", lambda found: "1 cannot allocate all claims." in unschedulable_message(found)
    )

    allocate(pyb, name)
    pyb.wait(Pod, "job", lambda found: found.status.phase == "Succeeded")
    assert pyb.logs("job") == f"{name}\n"
    pyb.wait(ResourceClaim, name, "delete")


def test_shared_claim_is_released_when_its_last_pod_is_deleted(pyb: Pyb) -> None:
    pyb.apply(CLASS, CLAIM)
    for name in ("a", "b"):
        pyb.apply(pod(name, "sleep", "900", resourceClaimName="shared"))
    allocate(pyb, "shared")
    for name in ("a", "b"):
        pyb.wait(Pod, name, "Ready")
    users = pyb.get(ResourceClaim, "shared").status.reserved_for
    assert {each.name for each in users} == {"a", "b"}

    pyb.delete("pod", "a")
    remaining = pyb.wait(ResourceClaim, "shared", lambda claim: len(claim.status.reserved_for) == 1)
    assert remaining.status.allocation is not None
    pyb.delete("resourceclaim", "shared")
    pyb.settle()
    assert pyb.get(ResourceClaim, "shared").metadata.finalizers == (FINALIZER,)
    pyb.delete("pod", "b")
    pyb.wait(ResourceClaim, "shared", "delete")


def test_pod_is_evicted_when_its_device_is_tainted(pyb: Pyb) -> None:
    toleration = {"key": "hot", "operator": "Exists", "effect": "NoExecute"}
    request = {"deviceClassName": "gpu", "tolerations": [toleration]}
    spec = {"devices": {"requests": [{"name": "one", "exactly": request}]}}
    pyb.apply(CLASS, {**CLAIM, "spec": spec}, gpus(pyb.namespace))
    pyb.apply(pod("victim", "sleep", "900", resourceClaimName="shared"))
    victim = pyb.wait(Pod, "victim", "Ready")
    pyb.apply(gpus(pyb.namespace, {"key": "hot", "effect": "NoExecute"}))
    pyb.settle()
    assert pyb.get(Pod, "victim").metadata.uid == victim.metadata.uid
    pyb.apply(gpus(pyb.namespace, {"key": "broken", "effect": "NoExecute"}))
    pyb.wait(Pod, "victim", "delete")
    assert events(pyb, "DeviceTaintManagerEviction") == ["Marking for deletion"]
    pyb.wait(ResourceClaim, "shared", lambda claim: claim.status.allocation is None)


@pytest.mark.invariant
def test_devices_are_allocated_exclusively_across_a_scheduler_kill(pyb: Pyb) -> None:
    model = {"cel": {"expression": f"device.attributes['{pyb.namespace}'].size > 1"}}
    pool = gpus(pyb.namespace, count=3)
    device_class = {**CLASS, "metadata": {"name": pyb.namespace}}
    for number, device in enumerate(pool["spec"]["devices"]):
        device["attributes"] = {f"{pyb.namespace}/size": {"int": number + 1}}
    request = {"name": "one", "exactly": {"deviceClassName": pyb.namespace, "selectors": [model]}}
    template = {**TEMPLATE, "spec": {"spec": {"devices": {"requests": [request]}}}}
    pyb.apply(device_class, template, pool)
    for name in ("a", "b"):
        pyb.apply(pod(name, "sleep", "900", resourceClaimTemplateName="one-gpu"))
    for name in ("a", "b"):
        pyb.wait(Pod, name, "Ready")
    pyb.apply(pod("c", "sleep", "900", resourceClaimTemplateName="one-gpu"))
    pyb.wait(
        Pod, "c", lambda result: "1 cannot allocate all claims" in unschedulable_message(result)
    )

    LocalCluster.of(pyb.cluster.spec).kill("scheduler", signal.SIGKILL)
    pyb.delete("pod", "a")
    pyb.wait(Pod, "c", "Ready")
    allocations = [claim.status.allocation for claim in pyb.list(ResourceClaim)]
    devices = [result.device for each in allocations if each for result in each.devices.results]
    assert sorted(devices) == ["gpu-1", "gpu-2"]


def test_extended_resource_is_backed_by_a_dra_device(pyb: Pyb) -> None:
    resource = "example.com/gpu"
    device_class = {
        **CLASS,
        "metadata": {"name": pyb.namespace},
        "spec": {"extendedResourceName": resource},
    }
    amounts = {resource: 1}
    container = {"name": "main", "image": "shell:1", "command": ["sh", "-c", "echo $CLAIM"]}
    container["resources"] = {"requests": amounts, "limits": amounts}
    spec = {"restartPolicy": "Never", "containers": [container]}
    for name in ("a", "b"):
        pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
        pyb.wait(
            Pod, name, lambda found: f"Insufficient {resource}" in unschedulable_message(found)
        )
    pyb.apply(gpus(pyb.namespace), device_class)
    for name in ("a", "b"):
        finished = pyb.wait(Pod, name, lambda found: found.status.phase == "Succeeded")
        claim_status = finished.status.extended_resource_claim_status
        assert claim_status is not None
        assert pyb.logs(name) == f"{claim_status.resource_claim_name}\n"


def test_quota_counts_each_device_once_under_every_resource_name(pyb: Pyb) -> None:
    name = pyb.namespace
    explicit = f"example.com/{name}"
    implicit = f"deviceclass.resource.kubernetes.io/{name}"
    limited = (
        f"requests.{explicit}",
        f"requests.{implicit}",
        f"{name}.deviceclass.resource.k8s.io/devices",
    )
    full = dict.fromkeys(limited, "3")
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "gpus"}}
    device_class = {**CLASS, "metadata": {"name": name}, "spec": {"extendedResourceName": explicit}}
    pyb.apply(device_class, gpus(name, count=2), {**quota, "spec": {"hard": full}})
    pyb.settle()
    spec = {"devices": {"requests": [{"name": "one", "exactly": {"deviceClassName": name}}]}}
    pyb.apply({**CLAIM, "spec": spec})
    assert pyb.get(ResourceQuota, "gpus").status.used == dict.fromkeys(limited, "1")

    both = pod("both", "sleep", "900")
    del both["spec"]["resourceClaims"]
    both["spec"]["containers"][0]["resources"] = {"limits": {explicit: 1, implicit: 1}}
    pyb.apply(both)
    pyb.wait(Pod, "both", "Ready")
    pyb.settle()
    assert pyb.get(ResourceQuota, "gpus").status.used == full
    with pytest.raises(Forbidden, match=f"requests.{explicit}=3"):
        pyb.apply({**CLAIM, "metadata": {"name": "another"}, "spec": spec})

    pyb.apply({**device_class, "spec": {"extendedResourceName": "example.com/renamed"}})
    pyb.wait(ResourceQuota, "gpus", lambda found: found.status.used[limited[0]] == "1")
