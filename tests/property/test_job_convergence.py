"""Jobs under crashes, stale caches and deletions: each pod's outcome is counted exactly once."""

from collections.abc import Iterator
from datetime import datetime
from itertools import pairwise
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.batch_v1 import Job
from pybernetes.api.core_v1 import Pod
from pybernetes.services.apiserver.core.resources.job_status import validate_job_status
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.actions import Action, Delete, RecheckAt
from pybernetes.services.controller.core.batch import job, job_conditions, orphan
from pybernetes.services.controller.core.batch.backoff import Failures
from pybernetes.services.controller.core.batch.job_pods import index_of, is_relevant, is_tracked
from pybernetes.services.controller.core.ownership import controller_of
from tests.support.controller_world import Faults, Loop, View, World


class FakeNodes:
    """Simulated nodes that finish pods according to `outcomes` and record tracked pods.

    Each 0 in `deletions` deletes a running pod.
    """

    def __init__(self, outcomes: Iterator[bool], deletions: Iterator[int]) -> None:
        self.outcomes = outcomes
        self.deletions = deletions
        self.ended: dict[str, str] = {}

    def __call__(self, world: World) -> int:
        changed = 0
        for pod in world.all(Pod):
            if pod.metadata.deletion_timestamp is not None:
                changed += world.finish_termination(pod)
            elif pod.status.phase in ("", "Pending"):
                world.set_pod_status(pod, phase="Running", ready=True)
                changed += 1
            elif pod.status.phase == "Running":
                if next(self.deletions, 1) == 0:
                    world.delete(Pod, pod.metadata.name)
                else:
                    world.set_pod_status(pod, phase=self.outcome(pod), ready=False)
                changed += 1
        for pod in world.all(Pod):
            if pods.is_terminal(pod) and is_tracked(pod):
                self.ended[pod.metadata.uid] = pod.status.phase
        return changed

    def outcome(self, _pod: Pod) -> str:
        """Return the terminal phase of a pod that is not deleted."""
        return "Succeeded" if next(self.outcomes, True) else "Failed"


class FailingAtOdd(FakeNodes):
    """Nodes on which every pod with an odd index fails."""

    def outcome(self, pod: Pod) -> str:
        return "Failed" if (index_of(pod) or 0) % 2 else "Succeeded"


class Batch:
    """A simulated cluster with a single Job."""

    def __init__(self, spec: dict[str, Any], machines: FakeNodes) -> None:
        self.rechecks: list[datetime] = []
        self.machines = machines
        self.world = World(
            (
                Loop(Job, self._reconcile_job),
                Loop(Pod, self._reconcile_orphan),
                Loop(Pod, self._collect),
            ),
            machines,
        )
        template = {"metadata": {"labels": {"job": "a"}}, "spec": {"containers": [{"name": "c"}]}}
        job_spec = {"selector": {"matchLabels": {"job": "a"}}, "template": template, **spec}
        self.world.create(Job, {"metadata": {"name": "a"}, "spec": job_spec})

    def _reconcile_job(self, view: View, owner: Job) -> Iterator[Action]:
        failures = Failures()
        relevant = []
        for pod in view.all(Pod):
            if controller_of(pod.metadata) is not None:
                failures = failures.with_pod(owner.spec, pod)
            if is_relevant(pod):
                relevant.append(pod)
        for action in job.reconcile(job.Observed(owner, tuple(relevant), failures, view.now)):
            if isinstance(action, RecheckAt):
                self.rechecks.append(action.when)
            else:
                yield action

    def _collect(self, _: View, pod: Pod) -> Iterator[Action]:
        """Act as the garbage collector: delete the pods of a deleted Job."""
        if self.world.get(Job, "a") is None and pod.metadata.deletion_timestamp is None:
            yield Delete(pod)

    def _reconcile_orphan(self, view: View, pod: Pod) -> Iterator[Action]:
        """Act as the orphan pod controller, which looks up Jobs on the API server."""
        if is_tracked(pod):
            yield from orphan.reconcile(orphan.Observed(pod, self.world.get(Job, "a")))

    def pods_created(self) -> int:
        """Return the number of pods ever created."""
        trees = (tree for past in self.world.snapshots for tree in past.values())
        return len({tree["metadata"]["uid"] for tree in trees if "containers" in tree["spec"]})

    def run(self, faults: Faults | None = None) -> Job:
        """Run until the Job has converged; the API server must accept each of its statuses."""
        while True:
            self.rechecks.clear()
            self.world.settle(faults)
            later = [when for when in self.rechecks if when > self.world.now]
            if not later:
                versions = [past["jobs", "a"] for past in self.world.snapshots[1:]]
                for old, new in pairwise(versions):
                    assert list(validate_job_status(new, old)) == []
                current_job: Job = self.world.one(Job, "a")
                return current_job
            self.world.now = min(later)


COUNTS = st.integers(1, 5)
FAULTS = st.builds(
    Faults,
    st.lists(st.integers(0, 6), max_size=40),
    st.lists(st.integers(0, 9), max_size=60),
)
FAKE_NODES = st.builds(
    FakeNodes,
    st.lists(st.booleans(), max_size=20).map(iter),
    st.lists(st.integers(0, 3), max_size=20).map(iter),
)
MODES = st.sampled_from(["NonIndexed", "Indexed"])


def actual_counts(batch: Batch) -> tuple[int, int]:
    """Return the numbers of succeeded and failed pods as recorded by the nodes."""
    phases = list(batch.machines.ended.values())
    return phases.count("Succeeded"), phases.count("Failed")


@pytest.mark.core
@settings(max_examples=60, deadline=None)
@given(COUNTS, COUNTS, MODES, FAKE_NODES, FAULTS)
def test_each_pod_outcome_is_counted_exactly_once(
    completions: int, parallelism: int, mode: str, machines: FakeNodes, faults: Faults
) -> None:
    spec = {"completions": completions, "parallelism": parallelism, "completionMode": mode}
    batch = Batch({**spec, "backoffLimit": 1000}, machines)
    done = batch.run(faults)
    final = job_conditions.final_condition(done)
    assert final is not None
    assert final.type == "Complete"
    assert (done.status.succeeded, done.status.failed) == actual_counts(batch)
    assert done.status.succeeded == completions
    assert [pod.metadata.name for pod in batch.world.all(Pod) if is_tracked(pod)] == []
    assert batch.world.round() == 0


@settings(max_examples=40, deadline=None)
@given(COUNTS, COUNTS, st.integers(0, 3), FAKE_NODES, FAULTS)
def test_failed_job_status_accounts_for_every_pod(
    completions: int, parallelism: int, limit: int, machines: FakeNodes, faults: Faults
) -> None:
    spec = {"completions": completions, "parallelism": parallelism, "backoffLimit": limit}
    batch = Batch(spec, machines)
    done = batch.run(faults)
    final = job_conditions.final_condition(done)
    assert final is not None
    assert (final.type == "Failed") == (done.status.failed > limit)
    assert done.status.succeeded + done.status.failed == batch.pods_created()


EDITS = st.lists(
    st.one_of(
        st.booleans().map(lambda suspend: {"suspend": suspend}),
        st.integers(0, 5).map(lambda most: {"parallelism": most}),
    ),
    max_size=4,
)


@pytest.mark.core
@settings(max_examples=50, deadline=None)
@given(COUNTS, COUNTS, MODES, EDITS, FAKE_NODES, FAULTS)
def test_pods_deleted_by_the_job_controller_are_not_failures(
    completions: int,
    parallelism: int,
    mode: str,
    edits: list[dict[str, Any]],
    machines: FakeNodes,
    faults: Faults,
) -> None:
    spec = {"completions": completions, "parallelism": parallelism, "completionMode": mode}
    batch = Batch({**spec, "backoffLimit": 1000}, machines)
    for edit in [*edits, {"suspend": False, "parallelism": 2}]:
        for _ in range(3):
            batch.world.round(faults)
            machines(batch.world)
        if job_conditions.final_condition(batch.world.one(Job, "a")) is None:
            batch.world.edit(Job, "a", {"spec": edit})
    done = batch.run(faults)
    assert (done.status.succeeded, done.status.failed) == actual_counts(batch)
    assert done.status.succeeded == completions


@pytest.mark.core
@settings(max_examples=40, deadline=None)
@given(COUNTS, COUNTS, st.integers(0, 2), FAULTS)
def test_indexed_job_converges_despite_faults(
    completions: int, parallelism: int, limit: int, faults: Faults
) -> None:
    spec = {"completions": completions, "parallelism": parallelism, "completionMode": "Indexed"}
    batch = Batch(
        {**spec, "backoffLimitPerIndex": limit, "backoffLimit": 2**31 - 1},
        FailingAtOdd(iter(()), iter(())),
    )
    done = batch.run(faults).status
    even = range(0, completions, 2)
    odd = range(1, completions, 2)
    assert done.completed_indexes == ",".join(map(str, even))
    assert done.failed_indexes == ",".join(map(str, odd))
    assert (done.succeeded, done.failed) == (len(even), len(odd) * (limit + 1))


@pytest.mark.core
@settings(max_examples=40, deadline=None)
@given(COUNTS, COUNTS, st.integers(0, 6), FAKE_NODES, FAULTS)
def test_no_pod_outlives_a_deleted_job(
    completions: int, parallelism: int, after: int, machines: FakeNodes, faults: Faults
) -> None:
    batch = Batch({"completions": completions, "parallelism": parallelism}, machines)
    for _ in range(after):
        batch.world.round(faults)
        machines(batch.world)
    batch.world.delete(Job, "a")
    batch.world.settle(faults)
    assert batch.world.all(Pod) == []
