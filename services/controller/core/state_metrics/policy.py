"""The Prometheus metric families of namespaces, ResourceQuotas, HPAs and PDBs."""

from typing import Final

from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.core_v1 import Namespace, ResourceQuota
from pybernetes.api.policy_v1 import PodDisruptionBudget

from .exposition import Family, Samples, Table
from .samples import amount, number, phase


def _quota(quota: ResourceQuota) -> Samples:
    return {
        (resource, type_): amount(text)
        for type_, amounts in (("hard", quota.status.hard), ("used", quota.status.used))
        for resource, text in amounts.items()
    }


NAMESPACES: Final = Table[Namespace](
    kind=Namespace,
    name_label="namespace",
    families=(
        Family(
            "kube_namespace_status_phase",
            "1 for the namespace's phase.",
            labels=("phase",),
            samples=lambda namespace: phase(namespace.status.phase, ("Active", "Terminating")),
        ),
    ),
)

QUOTAS: Final = Table[ResourceQuota](
    kind=ResourceQuota,
    name_label="resourcequota",
    families=(
        Family(
            "kube_resourcequota",
            "The quota's limits and usage.",
            labels=("resource", "type"),
            samples=_quota,
        ),
    ),
)

HPAS: Final = Table[HorizontalPodAutoscaler](
    kind=HorizontalPodAutoscaler,
    name_label="horizontalpodautoscaler",
    families=(
        number(
            "kube_horizontalpodautoscaler_spec_min_replicas",
            "The lower limit of replicas.",
            lambda hpa: hpa.spec.min_replicas,
        ),
        number(
            "kube_horizontalpodautoscaler_spec_max_replicas",
            "The upper limit of replicas.",
            lambda hpa: hpa.spec.max_replicas,
        ),
        number(
            "kube_horizontalpodautoscaler_status_current_replicas",
            "Replicas that the HPA last saw.",
            lambda hpa: hpa.status.current_replicas,
        ),
        number(
            "kube_horizontalpodautoscaler_status_desired_replicas",
            "Replicas that the HPA last calculated.",
            lambda hpa: hpa.status.desired_replicas,
        ),
    ),
)

PDBS: Final = Table[PodDisruptionBudget](
    kind=PodDisruptionBudget,
    name_label="poddisruptionbudget",
    families=(
        number(
            "kube_poddisruptionbudget_status_current_healthy",
            "Healthy pods.",
            lambda pdb: pdb.status.current_healthy,
        ),
        number(
            "kube_poddisruptionbudget_status_desired_healthy",
            "Healthy pods that the PDB requires.",
            lambda pdb: pdb.status.desired_healthy,
        ),
    ),
)
