"""CronJobs under crashes and stale caches: each scheduled run starts exactly once."""

from collections.abc import Iterator
from datetime import timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.batch import cronjob
from pybernetes.services.controller.core.ownership import controller_of
from tests.support.controller_world import Faults, Loop, View, World

MINUTES = 8


def reconcile_cronjob(view: View, owner: CronJob) -> Iterator[Action]:
    jobs = [job for job in view.all(Job) if controller_of(job.metadata) is not None]
    occupant = view.get(Job, cronjob.due_name(owner, view.now))
    return cronjob.reconcile(cronjob.Observed(owner, tuple(jobs), occupant, view.now))


def complete_jobs(world: World) -> int:
    """Complete every running Job."""
    running = [job for job in world.all(Job) if not job.status.conditions]
    for job in running:
        done = {"conditions": [{"type": "Complete", "status": "True"}]}
        world.edit(Job, job.metadata.name, {"status": done}, status=True)
    return len(running)


@pytest.mark.core
@settings(max_examples=60, deadline=None)
@given(
    st.integers(0, 2),
    st.sampled_from(["Allow", "Forbid", "Replace"]),
    st.lists(st.integers(0, 3), max_size=40),
    st.lists(st.integers(0, 4), max_size=60),
)
def test_each_scheduled_run_starts_exactly_once(
    history: int, policy: str, crashes: list[int], lags: list[int]
) -> None:
    world = World((Loop(CronJob, reconcile_cronjob),), complete_jobs)
    spec = {"schedule": "* * * * *", "concurrencyPolicy": policy}
    spec |= {"successfulJobsHistoryLimit": history, "jobTemplate": {"spec": {}}}
    world.create(CronJob, {"metadata": {"name": "tick"}, "spec": spec})
    started = world.now
    faults = Faults(crashes, lags)
    for _ in range(MINUTES * 12):
        world.now += timedelta(seconds=5)
        world.round(faults)
        complete_jobs(world)
    world.settle()
    scheduled_times = {
        tree["metadata"]["uid"]: tree["metadata"]["annotations"][cronjob.SCHEDULED_ANNOTATION]
        for past in world.snapshots
        for (plural, _), tree in past.items()
        if plural == "jobs"
    }
    minutes = [started + timedelta(minutes=number + 1) for number in range(MINUTES)]
    assert sorted(scheduled_times.values()) == [f"{each:%Y-%m-%dT%H:%M:%S}Z" for each in minutes]
    assert len(world.all(Job)) == history
    assert world.one(CronJob, "tick").status.active == ()
