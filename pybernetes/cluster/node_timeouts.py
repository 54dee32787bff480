"""How soon a cluster notices a dead node and moves its pods, as flags of the services. Pure.

The services default to Kubernetes' timeouts, which environment variables can change. `--no-strict`
shortens them only on a single machine, whose nodes are local processes.
"""

from collections.abc import Mapping

from pybernetes.contracts.waits import KUBERNETES, SHORT

from .spec import ClusterSpec

HEARTBEAT_S = 2
"""The period of a local node's heartbeats: short enough for a shortened grace period."""

GRACE_VARIABLE = "PYBERNETES_CONTROLLER_NODE_MONITOR_GRACE_S"
TOLERATION_VARIABLE = "PYBERNETES_APISERVER_DEFAULT_TOLERATION_S"
VARIABLES = (GRACE_VARIABLE, TOLERATION_VARIABLE)
"""The environment variables with which a test shortens Kubernetes' timeouts."""


def timeouts_s(spec: ClusterSpec, environ: Mapping[str, str]) -> tuple[float, float]:
    """Return the grace period and the toleration of a Deployment's pod, given the VARIABLES."""
    if _are_short(spec):
        return SHORT.node_monitor_grace_s, SHORT.controlled_pod_toleration_s
    grace_s = environ.get(GRACE_VARIABLE, KUBERNETES.node_monitor_grace_s)
    toleration_s = environ.get(TOLERATION_VARIABLE, KUBERNETES.controlled_pod_toleration_s)
    return float(grace_s), float(toleration_s)


def controller_flags(spec: ClusterSpec) -> tuple[str, ...]:
    return (
        *_if_short(spec, f"--node-monitor-grace-s={SHORT.node_monitor_grace_s}"),
        *_if_short(spec, f"--node-taint-period-s={SHORT.node_taint_period_s}"),
        *_if_short(spec, f"--controlled-pod-toleration-s={SHORT.controlled_pod_toleration_s}"),
    )


def apiserver_flags(spec: ClusterSpec) -> tuple[str, ...]:
    return _if_short(spec, f"--controlled-pod-toleration-s={SHORT.controlled_pod_toleration_s}")


def node_agent_flags(spec: ClusterSpec) -> tuple[str, ...]:
    return () if spec.machine else spec.unless_patched(f"--heartbeat-s={HEARTBEAT_S}")


def _are_short(spec: ClusterSpec) -> bool:
    return not (spec.strict or spec.machine)


def _if_short(spec: ClusterSpec, flag: str) -> tuple[str, ...]:
    return spec.unless_patched(flag) if _are_short(spec) else ()
