"""What becomes of a pod's PVCs after the scheduler has chosen its node."""

import pytest

from pybernetes.rules.volumes import SELECTED_NODE
from pybernetes.services.scheduler.core.volumes import NO_MATCH, Plan
from tests.support.builders import pod

from .test_explain import explained
from .test_volumes import BIND_COMPLETED, BOUND, claim, cluster, plans, using, volume

PENDING = claim(of="manual")
RESERVED = volume("disk", "a", ref="data")
DONE = claim(metadata={"annotations": BIND_COMPLETED}, spec=BOUND, status={"phase": "Bound"})
BINDING = Plan("a", bindings=((RESERVED, PENDING),))
PROVISIONING = Plan("a", provisions=(PENDING,))


@pytest.mark.parametrize(
    ("plan", "objects", "written", "outcome"),
    [
        (BINDING, [RESERVED, DONE], {}, ""),
        (BINDING, [RESERVED, PENDING], {}, None),
        (BINDING, [volume("disk", "a"), PENDING], {"disk": 2}, None),
        (BINDING, [volume("disk", "a"), PENDING], {}, 'ClaimRef got reset for pv "disk"'),
        (BINDING, [PENDING], {}, 'persistentvolume "disk" not found'),
        (BINDING, [RESERVED], {}, 'persistentvolumeclaim "data" not found'),
        (PROVISIONING, [claim(metadata={"annotations": {SELECTED_NODE: "a"}})], {}, None),
        (PROVISIONING, [PENDING], {"default/data": 2}, None),
        (PROVISIONING, [PENDING], {}, 'provisioning failed for PVC "data"'),
    ],
)
def test_a_plan_is_judged_only_by_caches_that_show_its_writes(plan, objects, written, outcome):
    assert cluster(*objects).volumes.outcome(plan, written) == outcome


def test_a_second_pod_follows_the_volume_that_is_assumed_for_their_claim():
    cache = cluster(PENDING, volume("disk", "a"), volume("other", "b"), volume("gone", "b"))
    for _ in range(2):
        cache.volumes.remove_volume(volume("gone", "b"))
    plan = plans(cache, using("data"))["a"]
    cache.volumes.assume(plan)
    assert plans(cache, using("data", "missing", name="second")) == {"a": plan, "b": NO_MATCH}


@pytest.mark.parametrize(
    ("objects", "text"), [([], "waiting for ephemeral"), ([claim("web-v")], "pod is not owner")]
)
def test_a_pod_waits_for_its_own_ephemeral_claim(objects, text):
    subject = pod(volumes=[{"name": "v", "ephemeral": {}}])
    assert text in cluster(*objects).volumes.claims_error(subject)


def test_only_volumes_that_exist_or_can_be_provisioned_count_for_a_pod():
    cache = cluster(RESERVED, DONE, claim("new"), claim("lost", of="unknown"))
    subject = using("data", "new", "lost").pod
    assert (
        [*cache.volumes.bound_volumes(subject)]
        == [*cache.volumes.volumes_of(subject)]
        == [RESERVED]
    )
    assert cache.volumes.drivers_of(subject) == {"default/new": "disk"}


def test_a_missing_claim_is_the_explanation_for_every_node():
    assert 'persistentvolumeclaim "data" not found' in str(explained(cluster(), using("data").pod))
