"""Removes the Job tracking finalizer from orphaned pods.

Source: Kubernetes pkg/controller/job/job_controller.go (syncOrphanPod).
"""

from collections.abc import Iterator

from pybernetes.api.batch_v1 import Job
from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Patch
from ..ownership import controller_of, without_finalizer
from . import job_conditions
from .job import is_managed
from .job_pods import TRACKING, is_job_reference, is_tracked


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one pod's reconcile."""

    pod: Pod
    job: Job | None
    """The Job that controls the pod, if it still exists."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Remove the finalizer, unless a Job still has to count the pod.

    Kubernetes: `syncOrphanPod`, `handleSingleOrphanPod`.
    """
    ref = controller_of(observed.pod.metadata)
    if not is_tracked(observed.pod) or (ref is not None and not is_job_reference(ref)):
        return
    job = observed.job
    # The pods of a Job that another controller manages (`spec.managedBy`) are left to that one.
    is_job_finished = (
        job is not None and is_managed(job) and job_conditions.final_condition(job) is not None
    )
    if job is None or is_job_finished:
        yield Patch(observed.pod, {"metadata": without_finalizer(observed.pod, TRACKING)})
