"""Wires up the CronJob controller, whose decisions are in `core/batch/cronjob.py`."""

from collections.abc import Iterable
from datetime import datetime

from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.client.kinds import Key, key_of

from ...caches import controlled, controller_keys, owners_of
from ...config import Config
from ...core.batch import cronjob
from ...core.ownership import controller_of
from ..parts import ControllerContext, Loop


def cronjobs(context: ControllerContext, _: Config) -> Loop:
    """Build the controller that creates Jobs on schedule. Kubernetes: `NewControllerV2`."""
    cronjobs = context.caches.of(CronJob)
    jobs = context.caches.of(Job)
    clock = context.clock
    jobs.add_index("controller", controller_keys)  # lets `controlled` find a CronJob's Jobs
    schedule_changed_at: dict[str, datetime] = {}  # by the CronJob's UID

    async def observe(key: Key) -> cronjob.Observed | None:
        """Gather the input of `cronjob.reconcile` from the caches; None if the CronJob is gone."""
        owner = cronjobs.get(*key)
        if owner is None:
            return None
        now = clock.now()
        since = schedule_changed_at.get(owner.metadata.uid)
        owned = controlled(jobs, owner)
        due_job_name = cronjob.due_name(owner, now, since)
        existing_job = jobs.get(owner.metadata.namespace, due_job_name)
        return cronjob.Observed(
            cronjob=owner,
            jobs=tuple(owned),
            existing_job=existing_job,
            now=now,
            schedule_changed_at=since,
        )

    controller = context.controller(
        "cronjob",
        observe=observe,
        reconcile=cronjob.reconcile,
        keys=lambda: map(key_of, cronjobs.list()),
        needs=(cronjobs, jobs),
    )

    def cronjob_changed(old: CronJob | None, new: CronJob | None) -> None:
        """Enqueue the CronJob, and note when its schedule changed: earlier times are not due.

        Kubernetes: `updateCronJob`.
        """
        for version in (old, new):
            if version is not None:
                controller.queue.add(key_of(version))
        if new is None and old is not None:
            schedule_changed_at.pop(old.metadata.uid, None)
        elif new is not None and old is not None and _schedule_fields(old) != _schedule_fields(new):
            schedule_changed_at[new.metadata.uid] = clock.now()

    def job_changed(old: Job | None, new: Job | None) -> None:
        for job in (old, new):
            if job is not None and controller_of(job.metadata) is not None:
                for owner in owners_of(cronjobs, job):
                    controller.queue.add(key_of(owner))

    cronjobs.add_handler(cronjob_changed)
    jobs.add_handler(job_changed)
    return controller


def _schedule_fields(owner: CronJob) -> Iterable[str | None]:
    return owner.spec.schedule, owner.spec.time_zone
