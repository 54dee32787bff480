"""The TTL-after-finished controller, which deletes finished Jobs."""

from pybernetes.api.batch_v1 import Job
from pybernetes.client.kinds import Key, key_of

from ...config import Config
from ...core.batch import ttl
from ..parts import ControllerContext, Loop


def expired_jobs(context: ControllerContext, _: Config) -> Loop:
    """Build the controller that deletes each finished Job when its TTL expires."""
    jobs = context.caches.of(Job)
    clock = context.clock

    async def observe(key: Key) -> ttl.Observed | None:
        job = jobs.get(*key)
        return None if job is None else ttl.Observed(job, clock.now())

    controller = context.controller(
        "ttl-after-finished",
        observe=observe,
        reconcile=ttl.reconcile,
        keys=lambda: map(key_of, jobs.list()),
        needs=(jobs,),
    )

    def job_changed(old: Job | None, new: Job | None) -> None:
        if new is not None and new.spec.ttl_seconds_after_finished is not None:
            controller.queue.add(key_of(new))

    jobs.add_handler(job_changed)
    return controller
