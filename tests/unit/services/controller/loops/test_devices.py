"""The controllers of ResourceClaims and device taints."""

import random

import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import (
    DeviceTaintRule,
    ResourceClaim,
    ResourceClaimTemplate,
    ResourceSlice,
)
from pybernetes.machinery import well_known
from tests.support.simulated_cluster.manifests import pod

TAINT = {"key": "ill", "effect": "NoExecute", "timeAdded": "2026-01-01T00:00:00Z"}


def allocated(*users, **more):
    result = {"request": "gpu", "driver": "gpus", "pool": "a", "device": "0", **more}
    reserved = [{"resource": "pods", "name": x.metadata.name, "uid": x.metadata.uid} for x in users]
    status = {"allocation": {"devices": {"results": [result]}}, "reservedFor": reserved}
    return {"finalizers": [well_known.DRA_FINALIZER], "status": status}


def gpus(*taints, generation=1):
    pool = {"name": "a", "generation": generation}
    return {"driver": "gpus", "pool": pool, "devices": [{"name": "0", "taints": taints}]}


def is_evicted(cluster):
    return cluster.get(Pod, "web").metadata.deletion_timestamp is not None


def test_a_generated_claim_is_recreated_and_reserved_until_its_pod_is_done(start):
    cluster = start("resourceclaim")
    entry = {"name": "gpu", "resourceClaimTemplateName": "gpu"}
    cluster.put(Pod, "web", **pod(resourceClaims=[entry]))
    assert cluster.events("FailedResourceClaimCreation")
    cluster.put(ResourceClaimTemplate, "gpu")
    cluster.delete(ResourceClaim, *cluster.names(ResourceClaim))
    (name,) = cluster.names(ResourceClaim)
    assert cluster.get(Pod, "web").status.resource_claim_statuses[0].resource_claim_name == name
    cluster.edit(ResourceClaim, name, **allocated())
    assert [each.name for each in cluster.get(ResourceClaim, name).status.reserved_for] == ["web"]
    cluster.delete(ResourceClaimTemplate, "gpu")
    cluster.edit(Pod, "web", status={"phase": "Succeeded"})
    assert cluster.names(ResourceClaim) == []


def test_a_shared_claim_is_deallocated_after_its_last_consumer(start):
    cluster = start("resourceclaim")
    cluster.delay(Pod, 2)
    members = pod(resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}])
    claim = allocated(cluster.put(Pod, "web", **members))
    other = {"apiGroup": "example.com", "resource": "widgets", "name": "other", "uid": "1"}
    claim["status"]["reservedFor"].append(other)
    cluster.put(ResourceClaim, "gpu", **claim)
    assert len(cluster.get(ResourceClaim, "gpu").status.reserved_for) == 2
    cluster.edit(ResourceClaim, "gpu", status={"reservedFor": claim["status"]["reservedFor"][:1]})
    cluster.delete(Pod, "web", gracePeriodSeconds=0)
    cluster.wait(5)
    freed = cluster.get(ResourceClaim, "gpu")
    assert (freed.status.allocation, freed.metadata.finalizers) == (None, ())


@pytest.mark.parametrize("last", [Pod, ResourceClaim, ResourceSlice])
def test_a_pod_on_a_tainted_device_is_evicted_whichever_cache_is_last(start, last):
    cluster = start("device-taint-eviction")
    cluster.delay(last, 0.5)
    cluster.put(ResourceSlice, "a", spec=gpus(TAINT))
    cluster.put(ResourceClaim, "gpu", **allocated(cluster.put(Pod, "web", **pod())))
    assert is_evicted(cluster)
    cluster.delete(Pod, "web", gracePeriodSeconds=0)
    cluster.delete(ResourceClaim, "gpu")


@pytest.mark.parametrize("seconds", [60, 2**63 - 1])
def test_a_new_pool_generation_without_the_taint_cancels_an_eviction(start, seconds):
    cluster = start("device-taint-eviction")
    toleration = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}
    user = cluster.put(Pod, "web", **pod())
    cluster.put(ResourceClaim, "gpu", **allocated(user, tolerations=[toleration]))
    cluster.put(ResourceSlice, "old", spec=gpus(TAINT))
    cluster.wait(10)
    cluster.put(ResourceSlice, "new", spec=gpus(generation=2))
    cluster.wait(100)
    assert cluster.events("DeviceTaintManagerEviction") == ["Cancelling deletion"]
    cluster.delete(ResourceSlice, "new")
    assert is_evicted(cluster) is (seconds == 60)


def rule(effect="NoExecute", **selector):
    return {"deviceSelector": selector, "taint": TAINT | {"effect": effect}}


def progress(cluster):
    (condition,) = cluster.get(DeviceTaintRule, "ill").status.conditions
    return f"{condition.status} {condition.reason}: {condition.message}"


@pytest.fixture
def tolerant(start):
    """A pod that tolerates taints for a minute."""
    cluster = start("device-taint-eviction", emulated_version="1.37")
    toleration = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60}
    user = cluster.put(Pod, "web", **pod())
    cluster.put(ResourceClaim, "gpu", **allocated(user, tolerations=[toleration]))
    for generation in (1, 2):
        cluster.put(ResourceSlice, f"a{generation}", spec=gpus(generation=generation))
    cluster.wait()
    return cluster


def test_a_rule_is_a_dry_run_until_its_effect_is_no_execute(tolerant):
    tolerant.put(DeviceTaintRule, "ill", spec=rule("None", driver="gpus"))
    assert progress(tolerant) == (
        "False NoEffect: 1 published device selected. 1 allocated device selected. 1 pod would be "
        "evicted in 1 namespace if the effect was NoExecute. This information will not be updated "
        "again. Recreate the DeviceTaintRule to trigger an update."
    )
    tolerant.edit(DeviceTaintRule, "ill", spec=rule())
    assert (
        progress(tolerant) == "True PodsPendingEviction: 1 pod needs to be evicted in 1 namespace."
    )
    tolerant.restart()
    tolerant.wait(50)
    assert not is_evicted(tolerant)
    tolerant.wait(10)
    assert is_evicted(tolerant)
    assert progress(tolerant) == "False Completed: 1 pod evicted since starting the controller."


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        (rule("NoSchedule"), "False OtherEffect: Eviction only happens for the NoExecute effect."),
        (rule(pool="b"), "False NotStarted: "),
        ({"deviceSelector": None}, "False NotStarted: "),
        (None, None),
    ],
)
def test_changing_or_deleting_a_rule_cancels_its_evictions(tolerant, spec, expected):
    tolerant.put(DeviceTaintRule, "ill", spec=rule())
    tolerant.wait()
    if spec is None:
        tolerant.delete(DeviceTaintRule, "ill")
    else:
        tolerant.edit(DeviceTaintRule, "ill", spec=spec)
        assert progress(tolerant) == expected
    tolerant.wait(100)
    assert tolerant.events("DeviceTaintManagerEviction") == ["Cancelling deletion"]


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(12))
def test_a_rule_evicts_and_counts_exactly_the_intolerant_pods_of_its_devices(start, seed):
    rng = random.Random(seed)
    cluster = start("device-taint-eviction", emulated_version="1.37", seed=seed)
    cluster.delay(rng.choice([Pod, ResourceClaim, DeviceTaintRule]), 2)
    names = {"driver": ("gpus", "nics"), "pool": "ab", "device": "01"}
    selector = {key: rng.choice(each) for key, each in names.items() if rng.random() < 0.4}
    cluster.put(DeviceTaintRule, "ill", spec=rule(**selector))
    expected = []
    for name in "abcdefghij":
        device = {key: rng.choice(each) for key, each in names.items()}
        limit = rng.choice([{}, {"tolerationSeconds": 0}, {"tolerationSeconds": 20}])
        tolerations = [{"operator": "Exists", "effect": "NoExecute"} | limit]
        user = cluster.put(Pod, name, **pod())
        cluster.put(ResourceClaim, name, **allocated(user, tolerations=tolerations, **device))
        expected += [name] if limit and selector.items() <= device.items() else []
    cluster.wait(40)
    assert [x.metadata.name for x in cluster.all(Pod) if x.metadata.deletion_timestamp] == expected
    outcome = f"Completed: {len(expected)} pod" if expected else "NotStarted"
    assert progress(cluster).startswith(f"False {outcome}")
