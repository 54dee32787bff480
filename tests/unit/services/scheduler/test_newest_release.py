"""The scheduler's behaviour that is new in Kubernetes 1.37, on a fake API server."""

import random

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.resource_v1 import DeviceClass, DeviceTaintRule, ResourceClaim, ResourceSlice
from pybernetes.api.storage_v1 import CSIDriver, CSINode, CSIStorageCapacity
from pybernetes.machinery.releases import DEFAULT, NEWEST
from pybernetes.rules.declared_features import RESTART_ALL
from pybernetes.services.scheduler.core.columns.decide import Columns
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins.registry import profile_of
from pybernetes.services.scheduler.core.schedule import Assigned, schedule
from pybernetes.services.scheduler.core.settings.configuration import settings_of
from tests.support.builders import node_tree, pod, pod_tree
from tests.support.objects import FakeObjects

from .core import test_volumes as volumes
from .core.devices.test_allocate import TAINT, claim, pool, request
from .test_loop import messages, node_of, scheduling, watch_until

FILE = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
RESTARTING = [{"name": "main", "restartPolicyRules": [{"action": "RestartAllContainers"}]}]


@pytest.fixture
async def fake():
    async with FakeObjects() as server:
        server.put(Node, node_tree("n", cpu="1"))
        yield server


async def failure(fake):
    await watch_until(fake, lambda: bool(messages(fake, "FailedScheduling")))
    return messages(fake, "FailedScheduling")[0]


async def bound(fake):
    await watch_until(fake, lambda: node_of(fake, "web") == "n")


async def test_pod_waits_until_a_node_declares_its_feature(fake):
    fake.put(Pod, pod_tree("web", containers=RESTARTING))
    async with scheduling(fake, release=NEWEST):
        assert "1 node(s) didn't match Pod's required features." in await failure(fake)
        tree = node_tree("n", cpu="1")
        tree["status"]["declaredFeatures"] = [RESTART_ALL]
        fake.put(Node, tree)
        await bound(fake)


def test_cached_rejection_for_a_feature_does_not_apply_to_other_pods():
    cache = volumes.cluster()
    columns = Columns(cache)
    cache.release = NEWEST
    profile = profile_of(cache, settings_of(FILE)[0].profiles[0])
    results = [
        columns.decide(PodInfo.of(pod(containers=x)), profile, Nominations(cache), random.Random(1))
        for x in (RESTARTING, [{"name": "main"}])
    ]
    assert [isinstance(each, Assigned) for each in results] == [False, True]


def taint_rule(selector):
    return {"metadata": {"name": "rule"}, "spec": {"deviceSelector": selector, "taint": TAINT}}


def put_consumer(fake, **more):
    fake.put(DeviceClass, {"metadata": {"name": "any"}})
    fake.put(ResourceSlice, pool("a"))
    fake.put(ResourceClaim, claim(request(**more)))
    fake.put(Pod, pod_tree("web", resourceClaims=[{"name": "c", "resourceClaimName": "c"}]))


@pytest.mark.sampled
@pytest.mark.parametrize("selector", [{}, {"driver": "d", "pool": "p", "device": "a"}])
@pytest.mark.parametrize("is_deleted", [True, False])
async def test_taint_rule_blocks_a_device_until_it_changes(fake, selector, is_deleted):
    fake.put(DeviceTaintRule, taint_rule(selector))
    put_consumer(fake)
    async with scheduling(fake, release=NEWEST):
        assert "cannot allocate all claims" in await failure(fake)
        if is_deleted:
            fake.remove(DeviceTaintRule, "rule")
        else:
            fake.put(DeviceTaintRule, taint_rule({"pool": "other"}))
        await bound(fake)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("selector", "tolerations"),
    [(None, []), ({"device": "b"}, []), ({"driver": "e"}, []), ({}, [{"operator": "Exists"}])],
)
async def test_taint_rule_that_is_tolerated_or_selects_others_has_no_effect(
    fake, selector, tolerations
):
    fake.put(DeviceTaintRule, taint_rule(selector))
    put_consumer(fake, tolerations=tolerations)
    async with scheduling(fake, release=NEWEST):
        await bound(fake)


@pytest.mark.parametrize("release", [DEFAULT, NEWEST])
async def test_pod_waits_for_a_required_csi_driver_from_1_37_on(fake, release):
    pvc = volumes.claim(spec=volumes.BOUND, metadata={"annotations": volumes.BIND_COMPLETED})
    fake.put(PersistentVolumeClaim, msgspec.to_builtins(pvc))
    fake.put(PersistentVolume, {"metadata": {"name": "disk"}, "spec": {"csi": {"driver": "d"}}})
    spec = {"preventPodSchedulingIfMissing": True}
    fake.put(CSIDriver, {"metadata": {"name": "d"}, "spec": spec})
    mount = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    fake.put(Pod, pod_tree("web", volumes=[mount]))
    async with scheduling(fake, release=release):
        if release == NEWEST:
            assert "1 d CSI driver is not installed on the node" in await failure(fake)
            fake.put(CSINode, {"metadata": {"name": "n"}, "spec": {"drivers": [{"name": "d"}]}})
        await bound(fake)


async def test_preemption_is_reported(fake):
    fake.put(Pod, pod_tree("old", requests={"cpu": "1"}, node="n"))
    fake.put(Pod, pod_tree("web", requests={"cpu": "1"}, priority=5))
    async with scheduling(fake, release=NEWEST):
        assert await failure(fake) == (
            "0/1 nodes are available: 1 Insufficient cpu. preemption:"
            " found a potential placement for pod on node n, preempting 1 victims"
        )


def storage_scores(cache, release=NEWEST, **args):
    """Return VolumeBinding's scores, which must be the same node by node and vectorised."""
    only = {"score": {"disabled": [{"name": "*"}], "enabled": [{"name": "VolumeBinding"}]}}
    config = [{"name": "VolumeBinding", "args": args}]
    settings, _ = settings_of(
        FILE | {"profiles": [{"plugins": only, "pluginConfig": config}]}, release
    )
    cache.release = release
    profile = profile_of(cache, settings.profiles[0])
    info = volumes.using("data")
    plain = schedule(info, cache.snapshot(), profile, random.Random(1))
    vectorised = Columns(cache).decide(info, profile, Nominations(cache), random.Random(1))
    assert dict(plain.totals) == dict(vectorised.totals)
    return dict(plain.totals)


def test_nodes_score_by_their_free_storage():
    cache = volumes.cluster(volumes.claim())
    cache.volumes.capacity.drivers.add("disk")
    for name, size in (("a", "2Gi"), ("b", "10Gi")):
        topology = {"matchLabels": {"kubernetes.io/hostname": name}}
        tree = {"storageClassName": "standard", "nodeTopology": topology, "capacity": size}
        cache.volumes.capacity.add(msgspec.convert(tree, CSIStorageCapacity))
    packed = [{"utilization": 0, "score": 0}, {"utilization": 100, "score": 10}]
    assert storage_scores(cache) == {"a": 50, "b": 90}
    assert storage_scores(cache, shape=packed) == {"a": 50, "b": 10}
    assert storage_scores(cache, DEFAULT) == {"a": 0, "b": 0}
    with pytest.raises(ValueError, match=r"shape\[1\].utilization: Invalid"):
        storage_scores(cache, shape=packed[::-1])


def test_nodes_score_by_the_size_of_their_existing_volume():
    small = volumes.volume("small", "a")
    large = volumes.volume("large", "b")
    large.spec.capacity["storage"] = "4Gi"
    assert storage_scores(volumes.cluster(volumes.claim(of="manual"), small, large)) == {
        "a": 0,
        "b": 75,
    }
