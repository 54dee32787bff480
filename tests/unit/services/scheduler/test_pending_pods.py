"""Pods that hold room on a node before they are bound: nominated, or waiting in PreBind."""

import asyncio

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim, ResourceSlice
from pybernetes.api.storage_v1 import CSIDriver, CSIStorageCapacity, StorageClass
from pybernetes.machinery import errors
from pybernetes.rules.volumes import SELECTED_NODE
from tests.support.builders import node_tree, pod_tree
from tests.support.objects import FakeObjects, Servicer

from .core.test_volumes import BIND_COMPLETED, BOUND, claim, volume
from .test_loop import messages, node_of, scheduling, watch_until

HOST = "kubernetes.io/hostname"
CPU = {"cpu": "1"}
VOLUME = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}
DEVICE = {"resourceClaims": [{"name": "gpu", "resourceClaimName": "gpu"}]}


@pytest.fixture
async def fake():
    """A node with one CPU, a PVC to provision, and a claim for a device that must be attached."""
    async with FakeObjects() as server:
        server.put(Node, node_tree("a", cpu="1", labels={HOST: "a"}))
        delayed = {"provisioner": "disk", "volumeBindingMode": "WaitForFirstConsumer"}
        server.put(StorageClass, {"metadata": {"name": "standard"}, **delayed})
        server.put(PersistentVolumeClaim, msgspec.to_builtins(claim()))
        server.put(DeviceClass, {"metadata": {"name": "gpu"}})
        put_device(server, bindingConditions=["Attached"], bindingFailureConditions=["Broken"])
        request = {"name": "one", "exactly": {"deviceClassName": "gpu", "count": 1}}
        spec = {"devices": {"requests": [request]}}
        server.put(ResourceClaim, {"metadata": {"name": "gpu"}, "spec": spec})
        yield server


def put_device(fake, **fields):
    pool = {"name": "p", "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": "d", "pool": pool, "allNodes": True, "devices": [{"name": "x", **fields}]}
    fake.put(ResourceSlice, {"metadata": {"name": "s"}, "spec": spec})


def gpu(fake):
    return fake.get(ResourceClaim, "gpu", "default")


def selected_node(fake):
    pvc = fake.get(PersistentVolumeClaim, "data", "default")
    return pvc.metadata.annotations.get(SELECTED_NODE)


async def start_waiting(fake, needs):
    fake.put(Pod, with_finalizer(pod_tree("first", requests=CPU, **needs)))
    await watch_until(fake, lambda: selected_node(fake) or gpu(fake).status.reserved_for)


async def refuse(fake, tree):
    fake.put(Pod, tree)
    await watch_until(fake, lambda: messages(fake, "FailedScheduling"))


def with_finalizer(tree):
    tree["metadata"]["finalizers"] = ["example.com/keep"]
    return tree


def nominated(**fields):
    tree = with_finalizer(pod_tree("first", uid="first", priority=5, **fields))
    tree["status"]["nominatedNodeName"] = "a"
    return tree


@pytest.mark.core
@pytest.mark.parametrize("needs", [VOLUME, DEVICE])
async def test_a_terminating_pod_stops_waiting_and_frees_its_room(fake, needs):
    async with scheduling(fake):
        await start_waiting(fake, needs)
        await refuse(fake, pod_tree("second", requests=CPU))
        fake.remove(Pod, "first", "default")
        await watch_until(fake, lambda: node_of(fake, "second") == "a")
    assert node_of(fake, "first") == ""


async def test_a_terminating_pod_frees_the_room_of_its_nomination(fake):
    fake.put(Pod, nominated(requests=CPU, schedulingGates=[{"name": "x"}]))
    async with scheduling(fake):
        await refuse(fake, pod_tree("second", requests=CPU))
        fake.remove(Pod, "first", "default")
        await watch_until(fake, lambda: node_of(fake, "second") == "a")


@pytest.mark.core
async def test_a_shared_claim_is_deallocated_when_its_device_fails(fake):
    async with scheduling(fake):
        for name in ("first", "second"):
            fake.put(Pod, pod_tree(name, **DEVICE))
        await watch_until(fake, lambda: len(gpu(fake).status.reserved_for) == 2)
        put_device(fake, name="spare")
        tree = msgspec.to_builtins(gpu(fake))
        conditions = [{"type": "Broken", "status": "True"}]
        device = {"driver": "d", "pool": "p", "device": "x", "conditions": conditions}
        tree["status"]["devices"] = [device]
        fake.put(ResourceClaim, tree)
        await watch_until(fake, lambda: all(each.spec.node_name for each in fake.list(Pod)))
    assert [each.device for each in gpu(fake).status.allocation.devices.results] == ["spare"]


async def test_a_pod_is_unschedulable_while_another_holds_their_claim_with_a_failed_device(fake):
    device = {"driver": "d", "pool": "p", "device": "x"}
    conditions = {"bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]}
    status = {
        "allocation": {"devices": {"results": [{"request": "one", **device, **conditions}]}},
        "devices": [device | {"conditions": [{"type": "Broken", "status": "True"}]}],
        "reservedFor": [{"resource": "pods", "name": "other", "uid": "other"}],
    }
    fake.put(ResourceClaim, msgspec.to_builtins(gpu(fake)) | {"status": status})
    async with scheduling(fake):
        await refuse(fake, pod_tree("first", **DEVICE))
        assert "1 resourceclaim not available on the node" in messages(fake, "FailedScheduling")[0]
        assert [each.name for each in gpu(fake).status.reserved_for] == ["other"]
        put_device(fake, name="spare")
        status["reservedFor"] = []
        fake.put(ResourceClaim, msgspec.to_builtins(gpu(fake)) | {"status": status})
        await watch_until(fake, lambda: node_of(fake, "first") == "a")
    assert [each.device for each in gpu(fake).status.allocation.devices.results] == ["spare"]


@pytest.mark.core
async def test_a_refused_preemption_spares_the_last_victim_until_it_is_retried(fake):
    for name, priority in (("guarded", 2), ("last", 1)):
        fake.put(Pod, pod_tree(name, requests={"cpu": "500m"}, node="a", priority=priority))
    fake.fail("Delete", errors.Forbidden("not now"))

    def is_deleted(name):
        return all(
            pod.metadata.deletion_timestamp for pod in fake.list(Pod) if pod.metadata.name == name
        )

    async with scheduling(fake):
        fake.put(Pod, pod_tree("new", requests=CPU, priority=5))
        await watch_until(fake, lambda: is_deleted("last"))
        assert is_deleted("guarded")


async def test_a_rejected_binding_removes_the_reservation(fake):
    put_device(fake)
    fake.fail("Create", errors.Forbidden("not now"))
    async with scheduling(fake):
        await start_waiting(fake, DEVICE)
        await watch_until(fake, lambda: not gpu(fake).status.reserved_for)
        await watch_until(fake, lambda: node_of(fake, "first") == "a")
    assert [each.name for each in gpu(fake).status.reserved_for] == ["first"]


@pytest.mark.sampled
@pytest.mark.parametrize("needs", [VOLUME, DEVICE])
async def test_a_victim_that_is_not_bound_yet_is_requeued(fake, needs):
    async with scheduling(fake):
        await start_waiting(fake, needs)
        fake.put(Pod, pod_tree("second", requests=CPU, priority=5))
        await watch_until(fake, lambda: node_of(fake, "second") == "a")
        assert fake.get(Pod, "first", "default").metadata.deletion_timestamp is None
        await watch_until(fake, lambda: "Insufficient" in str(fake.get(Pod, "first", "default")))
        await watch_until(fake, lambda: "scheduler memory" in str(messages(fake, "Preempted")))
    assert (node_of(fake, "first"), gpu(fake).status.allocation) == ("", None)


@pytest.mark.parametrize("location", ["a", "b"])
async def test_a_provisioned_volume_must_be_reachable_from_the_node(fake, location):
    async with scheduling(fake):
        await start_waiting(fake, VOLUME)
        bound = claim(spec=BOUND, metadata={"annotations": BIND_COMPLETED})
        fake.put(PersistentVolumeClaim, msgspec.to_builtins(bound))
        fake.put(PersistentVolume, msgspec.to_builtins(volume("disk", location, ref="data")))
        await watch_until(
            fake, lambda: node_of(fake, "first") or messages(fake, "FailedScheduling")
        )
    assert node_of(fake, "first") == ("a" if location == "a" else "")


async def test_the_wait_for_a_volume_ends_when_the_node_is_deleted(fake):
    async with scheduling(fake):
        await start_waiting(fake, VOLUME)
        fake.remove(Node, "a")
        await watch_until(fake, lambda: messages(fake, "FailedScheduling"))
    assert messages(fake, "FailedScheduling")[0] == (
        'running PreBind plugin "VolumeBinding": binding volumes: node "a" not found'
    )


async def test_a_binding_does_not_overtake_the_report_of_a_failed_attempt(monkeypatch):
    received = asyncio.Event()
    may_write = asyncio.Event()
    patch = Servicer.Patch

    async def slow_patch(*arguments):
        received.set()
        await may_write.wait()
        return await patch(*arguments)

    monkeypatch.setattr(Servicer, "Patch", slow_patch)
    async with FakeObjects() as fake, scheduling(fake):
        fake.put(Node, node_tree("a"))
        fake.put(Pod, pod_tree("first", uid="first", nodeSelector={"disk": "ssd"}))
        await received.wait()
        fake.put(Pod, pod_tree("first", uid="first"))
        fake.put(Pod, pod_tree("second"))
        await watch_until(fake, lambda: messages(fake, "Scheduled"))
        assert node_of(fake, "first") == ""
        may_write.set()
        await watch_until(fake, lambda: node_of(fake, "first") == "a")


async def test_a_scheduler_error_clears_the_nomination(fake):
    class Broken:
        def prefilter(self, pod):
            if pod.priority:
                raise LookupError("no such team")

    fake.put(Pod, nominated(requests=CPU))
    fake.put(Pod, pod_tree("second", requests=CPU))
    profile = {"plugins": {"preFilter": {"enabled": [{"name": "Broken"}]}}}
    async with scheduling(fake, profile, Broken=Broken()):
        await watch_until(fake, lambda: node_of(fake, "second") == "a")
        await watch_until(fake, lambda: fake.get(Pod, "first", "default").status.conditions)
    assert fake.get(Pod, "first", "default").status.nominated_node_name == ""


async def test_relabelling_a_nominated_pod_wakes_the_pods_that_avoid_it(fake):
    gated = {"schedulingGates": [{"name": "x"}]}
    fake.put(Pod, nominated(labels={"noisy": "yes"}, **gated))
    term = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"noisy": "yes"}}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    async with scheduling(fake):
        await refuse(fake, pod_tree("second", affinity=affinity))
        fake.put(Pod, nominated(**gated))
        await watch_until(fake, lambda: node_of(fake, "second") == "a")


@pytest.mark.sampled
@pytest.mark.parametrize(
    "lack",
    [
        {"capacity": "1Mi"},
        {"capacity": None},
        {"maximumVolumeSize": "1Mi"},
        {"storageClassName": "other"},
        {"nodeTopology": None},
        {"nodeTopology": {"matchLabels": {HOST: "b"}}},
    ],
)
async def test_a_volume_is_provisioned_only_where_its_driver_reports_capacity(fake, lack):
    fake.put(CSIDriver, {"metadata": {"name": "disk"}, "spec": {"storageCapacity": True}})
    enough = {"metadata": {"name": "pool"}, "storageClassName": "standard", "capacity": "1Gi"}
    enough["nodeTopology"] = {"matchLabels": {HOST: "a"}}
    fake.put(CSIStorageCapacity, enough | lack)
    async with scheduling(fake):
        await refuse(fake, pod_tree("first", **VOLUME))
        assert "1 node(s) did not have enough free storage" in messages(fake, "FailedScheduling")[0]
        if "storageClassName" in lack:
            fake.remove(CSIDriver, "disk")
        else:
            fake.put(CSIStorageCapacity, enough)
        await watch_until(fake, lambda: selected_node(fake) == "a")


@pytest.mark.parametrize("needs", [VOLUME, DEVICE])
async def test_a_waiting_pod_is_nominated_until_its_binding_fails(fake, needs):
    def status():
        return fake.get(Pod, "first", "default").status

    async with scheduling(fake):
        await start_waiting(fake, needs)
        assert status().nominated_node_name == "a"
        fake.put(Pod, pod_tree("second", requests=CPU, priority=5))
        await watch_until(fake, lambda: status().conditions)
        assert status().nominated_node_name == ""


async def test_the_binding_timeout_counts_from_the_allocation(fake):
    result = {"request": "one", "driver": "d", "pool": "p", "device": "x"}
    devices = {"results": [result | {"bindingConditions": ["Attached"]}]}
    allocation = {"devices": devices, "allocationTimestamp": "2020-02-02T00:00:00Z"}
    fake.put(ResourceClaim, msgspec.to_builtins(gpu(fake)) | {"status": {"allocation": allocation}})
    async with scheduling(fake):
        await refuse(fake, pod_tree("first", **DEVICE))
    assert messages(fake, "FailedScheduling")[0].endswith("device binding timeout: claim=gpu")


@pytest.mark.core
async def test_the_claim_for_an_extended_resource_is_replaced_when_its_device_fails(fake):
    put_device(fake, bindingConditions=["Attached"], bindingFailureConditions=["Broken"])
    fake.remove(ResourceClaim, "gpu", "default")
    requests = {"deviceclass.resource.kubernetes.io/gpu": "1"}

    def reserved():
        return [claim for claim in fake.list(ResourceClaim) if claim.status.reserved_for]

    async with scheduling(fake):
        fake.put(Pod, pod_tree("first", requests=requests))
        await watch_until(fake, reserved)
        (failed,) = reserved()
        put_device(fake, name="spare")
        tree = msgspec.to_builtins(failed)
        conditions = [{"type": "Broken", "status": "True"}]
        device = {"driver": "d", "pool": "p", "device": "x", "conditions": conditions}
        tree["status"]["devices"] = [device]
        fake.put(ResourceClaim, tree)
        await watch_until(fake, lambda: node_of(fake, "first") == "a")
    (replacement,) = fake.list(ResourceClaim)
    assert replacement.metadata.uid != failed.metadata.uid
    assert [each.device for each in replacement.status.allocation.devices.results] == ["spare"]


async def test_a_cluster_without_nodes_clears_the_nomination(fake):
    fake.remove(Node, "a")
    fake.put(Pod, nominated())
    async with scheduling(fake):
        await watch_until(fake, lambda: fake.get(Pod, "first", "default").status.conditions)
    assert fake.get(Pod, "first", "default").status.nominated_node_name == ""


async def test_a_deallocation_is_reported(fake):
    elsewhere = {"matchExpressions": [{"key": HOST, "operator": "In", "values": ["b"]}]}
    status = {"allocation": {"nodeSelector": {"nodeSelectorTerms": [elsewhere]}}}
    fake.put(ResourceClaim, msgspec.to_builtins(gpu(fake)) | {"status": status})
    async with scheduling(fake):
        await refuse(fake, pod_tree("first", **DEVICE))
    text = "node. deallocation of ResourceClaim completed, preemption: "
    assert text in messages(fake, "FailedScheduling")[0]


async def test_a_long_message_is_cut_in_the_event(fake):
    async with scheduling(fake):
        requests = {f"example.com/part-{number}": "1" for number in range(40)}
        await refuse(fake, pod_tree("first", requests=requests))
    message = messages(fake, "FailedScheduling")[0]
    assert (len(message), message[-4:]) == (1024, " ...")


async def test_a_victims_condition_has_its_generation(fake):
    fake.put(Pod, with_finalizer(pod_tree("old", requests=CPU, node="a")))
    generation = fake.get(Pod, "old", "default").metadata.generation
    async with scheduling(fake):
        fake.put(Pod, pod_tree("new", requests=CPU, priority=5))
        await watch_until(fake, lambda: messages(fake, "Preempted"))
    (condition,) = fake.get(Pod, "old", "default").status.conditions
    assert condition.observed_generation == generation > 0


async def test_a_claim_ref_has_the_version_of_its_pvc(fake):
    def claim_ref():
        return fake.get(PersistentVolume, "disk").spec.claim_ref

    fake.put(PersistentVolume, msgspec.to_builtins(volume("disk", "a", "standard")))
    async with scheduling(fake):
        fake.put(Pod, pod_tree("first", **VOLUME))
        await watch_until(fake, claim_ref)
    pvc = fake.get(PersistentVolumeClaim, "data", "default")
    assert claim_ref().resource_version == pvc.metadata.resource_version
