"""What the comparison with kube-controller-manager tolerates, and what it does not."""

import pytest

from tests.support.differential.races import without_races
from tests.support.differential.state import listed_divergence
from tests.support.differential.steps import Step

PVC = "PersistentVolumeClaim/home/data"
TERMINATING = {"deletionTimestamp": "<time>"}


def state(phase, metadata=TERMINATING):
    pv_phase = "Bound" if phase == "Bound" else "Available"
    return {
        PVC: [{"metadata": metadata, "status": {"phase": phase}}],
        "PersistentVolume/large": [{"status": {"phase": pv_phase}}],
    }


def test_a_terminating_pvc_that_only_kubernetes_binds_is_a_listed_difference():
    assert listed_divergence(state("Pending"), state("Bound")) == "Terminating PVC"


@pytest.mark.parametrize(
    ("ours", "reference"),
    [
        (state("Bound"), state("Bound")),
        (state("Bound"), state("Pending")),
        (state("Lost"), state("Bound")),
        (state("Pending", metadata={}), state("Bound", metadata={})),
        (state("Pending"), state("Bound", metadata={})),
        (state("Pending") | {"Pod/home/extra": [{}]}, state("Bound")),
    ],
)
def test_other_differences_of_pvcs_are_not_listed(ours, reference):
    assert listed_divergence(ours, reference) == ""


@pytest.mark.parametrize(
    ("kind", "policy", "is_alone"),
    [
        ("Service", "Orphan", True),
        ("Service", "Background", False),
        ("PersistentVolumeClaim", "Background", True),
        ("Pod", "Background", False),
    ],
)
def test_only_deletes_that_a_race_makes_a_listed_difference_wait(kind, policy, is_alone):
    create = Step("create", "PersistentVolume", "large", {}, settles=False)
    delete = Step("delete", kind, "web", {"propagationPolicy": policy}, settles=False)
    history = without_races([create, create, delete, create])
    assert [step.settles for step in history] == [False, is_alone, is_alone, False]
