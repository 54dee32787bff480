"""The waits that `--no-strict` shortens: Kubernetes' durations, and the short ones."""

import math
from typing import Final

from pybernetes.primitives.dataclass import dataclass

TOLERATION_S: Final = 300
"""How long Kubernetes lets any pod stay on a NotReady node, unless the pod says otherwise."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Waits:
    """How long a cluster waits before it acts."""

    node_monitor_grace_s: float
    """A node without a heartbeat for this long is NotReady."""
    controlled_pod_toleration_s: int
    """How long a pod that has a controller stays on a NotReady node."""
    node_taint_period_s: float
    """The time between the NoExecute taints of two failed nodes in one zone."""
    pull_retry_initial_s: float
    """The back-off after the first failed pull of an image. It doubles with each failure."""
    pull_retry_max_s: float
    first_probe_max_s: float
    """The longest that a container's first probe waits for a tick of its period."""
    volume_update_max_s: float
    """The longest that a changed ConfigMap or Secret waits for the next sync of a running pod."""
    pressure_transition_s: float
    """How long a node refuses pods after its memory or disk pressure has ended."""
    service_sync_period_s: float
    """The shortest time between two changes of the Services' routes."""
    dns_ttl_s: int
    """The TTL of the cluster's DNS records."""


KUBERNETES: Final = Waits(
    node_monitor_grace_s=50,
    controlled_pod_toleration_s=TOLERATION_S,
    node_taint_period_s=10,
    pull_retry_initial_s=10,
    pull_retry_max_s=300,
    first_probe_max_s=math.inf,
    volume_update_max_s=math.inf,
    pressure_transition_s=300,
    service_sync_period_s=1,
    dns_ttl_s=30,
)
SHORT: Final = Waits(
    node_monitor_grace_s=8,
    controlled_pod_toleration_s=5,
    node_taint_period_s=0,
    pull_retry_initial_s=1,
    pull_retry_max_s=60,
    first_probe_max_s=0,
    volume_update_max_s=0,
    pressure_transition_s=5,
    service_sync_period_s=0,
    dns_ttl_s=5,
)


def of(*, strict: bool) -> Waits:
    """Return the waits of a cluster with or without `--strict`."""
    return KUBERNETES if strict else SHORT
