"""A Job's pods: how they are built, their completion indexes, and which are surplus.

Source: Kubernetes pkg/controller/job (job_controller.go, indexed_job_utils.go).
"""

from collections.abc import Iterable, Iterator

from pybernetes.api.batch_v1 import Job, JobSpec
from pybernetes.api.core_v1 import Pod
from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

from .. import pods
from ..actions import tree_of
from ..ownership import controller_reference
from . import policies

TRACKING = "batch.kubernetes.io/job-tracking"
"""The finalizer that keeps a pod until its Job has counted it."""

FAILURES = "batch.kubernetes.io/job-index-failure-count"
IGNORED_FAILURES = "batch.kubernetes.io/job-index-ignored-failure-count"
_INDEX_VARIABLE = "JOB_COMPLETION_INDEX"
_GENERATED_PREFIX_MAX = 58
"""The longest generateName: 63 characters, less the 5 random ones that the API server adds."""


def is_job_reference(ref: OwnerReference | None) -> bool:
    """Whether the owner is a batch/v1 Job; other API groups have a kind Job too."""
    return ref is not None and (ref.api_version, ref.kind) == ("batch/v1", "Job")


def is_tracked(pod: Pod) -> bool:
    """Whether the pod still has the tracking finalizer. Kubernetes: `hasJobTrackingFinalizer`."""
    return TRACKING in pod.metadata.finalizers


def is_relevant(pod: Pod) -> bool:
    """Whether the pod is unfinished or not yet counted."""
    return is_tracked(pod) or not pods.is_terminal(pod)


def was_removed(pod: Pod) -> bool:
    """Whether the Job controller deleted the pod as surplus, which is not a failure."""
    return pod.metadata.deletion_timestamp is not None and not is_tracked(pod)


def replaces_failed_only(spec: JobSpec) -> bool:
    """Whether a pod must reach a terminal phase before it is replaced.

    Kubernetes: `onlyReplaceFailedPods`.
    """
    return spec.pod_replacement_policy == "Failed" or spec.pod_failure_policy is not None


def has_failed(spec: JobSpec, pod: Pod) -> bool:
    """Whether the pod counts as failed.

    A terminating pod already counts, unless the Job replaces only pods in the phase Failed.

    Kubernetes: `isPodFailed`.
    """
    if pods.is_terminal(pod):
        return pod.status.phase == "Failed"
    return pod.metadata.deletion_timestamp is not None and not replaces_failed_only(spec)


def is_indexed(spec: JobSpec) -> bool:
    return spec.completion_mode == "Indexed"


def index_of(pod: Pod) -> int | None:
    """Return the pod's completion index. Kubernetes: `getCompletionIndex`."""
    text = pod.metadata.annotations.get(well_known.COMPLETION_INDEX, "")
    return int(text) if text.isdecimal() else None


def failures_before(pod: Pod, annotation: str = FAILURES) -> int:
    """Return how often the pod's index had failed before the pod was created.

    Kubernetes: `getIndexFailureCount`.
    """
    text = pod.metadata.annotations.get(annotation, "")
    return int(text) if text.isdecimal() and int(text) < 2**31 else 0


def all_failures_before(pod: Pod) -> int:
    """Like `failures_before`, but including the failures that the podFailurePolicy ignores."""
    return failures_before(pod) + failures_before(pod, IGNORED_FAILURES)


def new_pod(job: Job, index: int | None = None, replaced: Pod | None = None) -> Json:
    """Build a pod from the template; `replaced` is the last failed pod of this index."""
    template = job.spec.template
    name = job.metadata.name
    labels = dict(template.metadata.labels)
    annotations = dict(template.metadata.annotations)
    spec = tree_of(template.spec)
    prefix = f"{name}-"
    if index is not None:
        labels[well_known.COMPLETION_INDEX] = str(index)
        annotations[well_known.COMPLETION_INDEX] = str(index)
        suffix = f"-{index}-"
        prefix = f"{name[: _GENERATED_PREFIX_MAX - len(suffix)]}{suffix}"
        spec["hostname"] = f"{name}-{index}"
        for field in ("initContainers", "containers"):
            if field in spec:
                spec[field] = [_with_index_env(container) for container in spec[field]]
        if job.spec.backoff_limit_per_index is not None:
            annotations |= _failure_counts(job.spec, replaced)
    finalizers = [finalizer for finalizer in template.metadata.finalizers if finalizer != TRACKING]
    meta: Json = {
        "generateName": prefix,
        "namespace": job.metadata.namespace,
        "labels": labels,
        "annotations": annotations,
        "finalizers": [*finalizers, TRACKING],
        "ownerReferences": [controller_reference(job)],
    }
    return {"metadata": {key: value for key, value in meta.items() if value}, "spec": spec}


def _with_index_env(container: Json) -> Json:
    """Add JOB_COMPLETION_INDEX to the container's env, unless it is already set.

    Kubernetes: `addCompletionIndexEnvVariables`.
    """
    variables = container.get("env") or []
    if any(variable["name"] == _INDEX_VARIABLE for variable in variables):
        return container
    source = {"fieldRef": {"fieldPath": f"metadata.labels['{well_known.COMPLETION_INDEX}']"}}
    return {**container, "env": [*variables, {"name": _INDEX_VARIABLE, "valueFrom": source}]}


def _failure_counts(spec: JobSpec, replaced: Pod | None) -> dict[str, str]:
    """Return the annotations that pass an index's failure counts on to its next pod.

    Kubernetes: `addIndexFailureCountAnnotation`.
    """
    if replaced is None:
        return {FAILURES: "0"}
    counted = failures_before(replaced)
    ignored = failures_before(replaced, IGNORED_FAILURES)
    if policies.match_failure_policy(spec.pod_failure_policy, replaced).is_counted:
        counted += 1
    else:
        ignored += 1
    annotations = {FAILURES: str(counted)}
    if ignored:
        annotations[IGNORED_FAILURES] = str(ignored)
    return annotations


def surplus(spec: JobSpec, active: Iterable[Pod], at_least: int) -> list[Pod]:
    """Return the pods to delete.

    These are all pods with an invalid or duplicate index. If they are fewer than `at_least`, the
    least valuable of the other pods are added.

    Kubernetes: `activePodsForRemoval`.
    """
    ranked = sorted(active, key=lambda pod: pods.deletion_rank(pod, neighbours={}))
    invalid = list(_invalid_or_duplicate(spec, ranked)) if is_indexed(spec) else []
    invalid_uids = {pod.metadata.uid for pod in invalid}
    others = [pod for pod in ranked if pod.metadata.uid not in invalid_uids]
    return invalid + others[: max(0, at_least - len(invalid))]


def _invalid_or_duplicate(spec: JobSpec, ranked: list[Pod]) -> Iterator[Pod]:
    """Yield pods without a valid index, and all but the last pod of each index in `ranked`.

    Kubernetes: `appendDuplicatedIndexPodsForRemoval`.
    """
    used_indexes: set[int] = set()
    for pod in reversed(ranked):
        index = index_of(pod)
        if index is None or index >= (spec.completions or 0) or index in used_indexes:
            yield pod
        else:
            used_indexes.add(index)
