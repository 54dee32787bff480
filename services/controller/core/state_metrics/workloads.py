"""The kube-state-metrics series of Deployments, ReplicaSets, StatefulSets, DaemonSets and Jobs."""

from typing import Any, Final

from pybernetes.api.apps_v1 import DaemonSet, Deployment, ReplicaSet, StatefulSet
from pybernetes.api.batch_v1 import Job
from pybernetes.contracts import auto_rollback

from .exposition import Family, Samples, Table
from .samples import OWNER_LABELS, condition, number, owners, statuses

_DEPLOYMENT_REASONS: Final = frozenset(
    {
        "",
        "DeploymentPaused",
        "DeploymentResumed",
        "FoundNewReplicaSet",
        "MinimumReplicasAvailable",
        "MinimumReplicasUnavailable",
        "NewReplicaSetAvailable",
        "NewReplicaSetCreated",
        "ProgressDeadlineExceeded",
        "ReplicaSetCreateError",
        "ReplicaSetUpdated",
    }
)
"""Any other reason is reported as `unknown`, which bounds the number of series."""


def _deployment_conditions(deployment: Deployment) -> Samples:
    samples: dict[tuple[str, ...], float] = {}
    for entry in deployment.status.conditions:
        reason = entry.reason if entry.reason in _DEPLOYMENT_REASONS else "unknown"
        samples.update(statuses(entry, reason, entry.type))
    return samples


def _rollbacks(kind: str) -> Family[Any]:
    def count(workload: Any) -> int | None:
        annotations = workload.metadata.annotations
        is_enabled = auto_rollback.STATE in annotations
        return auto_rollback.state_of(annotations).rollbacks if is_enabled else None

    return number(f"pybernetes_{kind}_rollbacks_total", "Automatic rollbacks.", count)


DEPLOYMENTS: Final = Table[Deployment](
    kind=Deployment,
    name_label="deployment",
    families=(
        number(
            "kube_deployment_metadata_generation",
            "The generation of the spec.",
            lambda deployment: deployment.metadata.generation,
        ),
        number(
            "kube_deployment_status_observed_generation",
            "The generation that the controller has seen.",
            lambda deployment: deployment.status.observed_generation,
        ),
        number(
            "kube_deployment_spec_replicas",
            "Desired pods.",
            lambda deployment: deployment.spec.replicas,
        ),
        number(
            "kube_deployment_status_replicas_available",
            "Available pods.",
            lambda deployment: deployment.status.available_replicas,
        ),
        number(
            "kube_deployment_status_replicas_updated",
            "Pods with the current template.",
            lambda deployment: deployment.status.updated_replicas,
        ),
        Family(
            "kube_deployment_status_condition",
            "1 for the status of each of the Deployment's conditions.",
            labels=("reason", "condition", "status"),
            samples=_deployment_conditions,
        ),
        _rollbacks("deployment"),
    ),
)

REPLICASETS: Final = Table[ReplicaSet](
    kind=ReplicaSet,
    name_label="replicaset",
    families=(
        Family(
            "kube_replicaset_owner", "The ReplicaSet's owners.", labels=OWNER_LABELS, samples=owners
        ),
    ),
)

STATEFULSETS: Final = Table[StatefulSet](
    kind=StatefulSet,
    name_label="statefulset",
    families=(
        number(
            "kube_statefulset_metadata_generation",
            "The generation of the spec.",
            lambda statefulset: statefulset.metadata.generation,
        ),
        number(
            "kube_statefulset_status_observed_generation",
            "The generation that the controller has seen.",
            lambda statefulset: statefulset.status.observed_generation,
        ),
        number(
            "kube_statefulset_replicas",
            "Desired pods.",
            lambda statefulset: statefulset.spec.replicas,
        ),
        number(
            "kube_statefulset_status_replicas_ready",
            "Ready pods.",
            lambda statefulset: statefulset.status.ready_replicas,
        ),
        number(
            "kube_statefulset_status_replicas_updated",
            "Pods at the update revision.",
            lambda statefulset: statefulset.status.updated_replicas,
        ),
        Family(
            "kube_statefulset_status_current_revision",
            "The revision that a rollout starts from.",
            labels=("revision",),
            samples=lambda statefulset: {(statefulset.status.current_revision,): 1},
        ),
        Family(
            "kube_statefulset_status_update_revision",
            "The revision that a rollout leads to.",
            labels=("revision",),
            samples=lambda statefulset: {(statefulset.status.update_revision,): 1},
        ),
        _rollbacks("statefulset"),
    ),
)

DAEMONSETS: Final = Table[DaemonSet](
    kind=DaemonSet,
    name_label="daemonset",
    families=(
        number(
            "kube_daemonset_status_desired_number_scheduled",
            "Nodes that should run the pod.",
            lambda daemonset: daemonset.status.desired_number_scheduled,
        ),
        number(
            "kube_daemonset_status_current_number_scheduled",
            "Nodes that should run the pod, and do.",
            lambda daemonset: daemonset.status.current_number_scheduled,
        ),
        number(
            "kube_daemonset_status_updated_number_scheduled",
            "Nodes whose pod has the current template.",
            lambda daemonset: daemonset.status.updated_number_scheduled,
        ),
        number(
            "kube_daemonset_status_number_available",
            "Nodes whose pod is available.",
            lambda daemonset: daemonset.status.number_available,
        ),
        number(
            "kube_daemonset_status_number_misscheduled",
            "Nodes that run the pod, but should not.",
            lambda daemonset: daemonset.status.number_misscheduled,
        ),
        _rollbacks("daemonset"),
    ),
)

JOBS: Final = Table[Job](
    kind=Job,
    name_label="job_name",
    families=(
        Family("kube_job_owner", "The Job's owners.", labels=OWNER_LABELS, samples=owners),
        Family(
            "kube_job_failed",
            "1 for the status of the Job's Failed condition.",
            labels=("condition",),
            samples=lambda job: condition(job.status.conditions, "Failed"),
        ),
        number(
            "kube_job_status_active", "Pending and running pods.", lambda job: job.status.active
        ),
        number(
            "kube_job_status_start_time",
            "When the Job started, in Unix seconds.",
            lambda job: int(job.status.start_time.timestamp()) if job.status.start_time else None,
        ),
    ),
)
