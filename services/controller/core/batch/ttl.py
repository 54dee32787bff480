"""TTL after finished: deletes finished Jobs and their pods after ttlSecondsAfterFinished.

Source: Kubernetes pkg/controller/ttlafterfinished/ttlafterfinished_controller.go.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta

from pybernetes.api.batch_v1 import Job
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Delete, RecheckAt
from . import job_conditions


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one Job's reconcile."""

    job: Job
    now: datetime


def reconcile(observed: Observed) -> Iterator[Action]:
    """Delete a Job whose TTL has expired, with its resourceVersion as a precondition.

    Kubernetes: `processJob`, `processTTL`, `needsCleanup`.
    """
    job = observed.job
    final = job_conditions.final_condition(observed.job)
    seconds = job.spec.ttl_seconds_after_finished
    if seconds is None or final is None or final.last_transition_time is None:
        return
    if job.metadata.deletion_timestamp is not None:
        return
    expires = final.last_transition_time + timedelta(seconds=seconds)
    if expires > observed.now:
        yield RecheckAt(expires)
    else:
        yield Delete(job, propagation="Foreground", is_versioned=True)
