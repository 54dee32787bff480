"""All state metrics: those that kubernetes-mixin reads, and containers' restarts and their reasons.

Source of names, labels and meaning: kube-state-metrics, internal/store.
"""

from typing import Any, Final

from .exposition import Table
from .nodes import NODES
from .pods import PODS
from .policy import HPAS, NAMESPACES, PDBS, QUOTAS
from .storage import CLAIMS, VOLUMES
from .workloads import DAEMONSETS, DEPLOYMENTS, JOBS, REPLICASETS, STATEFULSETS

TABLES: Final[tuple[Table[Any], ...]] = (
    NAMESPACES,
    NODES,
    PODS,
    DEPLOYMENTS,
    REPLICASETS,
    STATEFULSETS,
    DAEMONSETS,
    JOBS,
    HPAS,
    PDBS,
    QUOTAS,
    VOLUMES,
    CLAIMS,
)
