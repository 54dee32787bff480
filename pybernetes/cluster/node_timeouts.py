"""How soon a cluster notices a dead node and moves its pods, as flags of the services. Pure.

The nodes of a single machine are local processes, so their timeouts are short. A multi-machine
cluster and a strict one keep the services' defaults, which environment variables can change. Those
are Kubernetes' timeouts, except that only a strict controller has the 50 s grace period of 1.32.
"""

from collections.abc import Mapping

from .spec import ClusterSpec

NODE_MONITOR_GRACE_S = 8
"""A node without a heartbeat for this long is NotReady; its agent sends one every HEARTBEAT_S."""
HEARTBEAT_S = 2
TOLERATION_S = 5
"""How long pods with a controller stay on a NotReady node. Others get Kubernetes' 300 s."""

VARIABLES = (
    "PYBERNETES_CONTROLLER_NODE_MONITOR_GRACE_S",
    "PYBERNETES_APISERVER_DEFAULT_TOLERATION_S",
)
"""The environment variables with which a test shortens the timeouts of a strict cluster."""
KUBERNETES_TIMEOUTS_S = (50.0, 300.0)
"""Kubernetes' values for the VARIABLES."""


def timeouts_s(spec: ClusterSpec, environ: Mapping[str, str]) -> tuple[float, float]:
    """Return the grace period and the toleration of a Deployment's pod, given the VARIABLES."""
    if not (spec.machine or spec.strict):
        return NODE_MONITOR_GRACE_S, TOLERATION_S
    grace_s, toleration_s = map(environ.get, VARIABLES, KUBERNETES_TIMEOUTS_S)
    return float(grace_s), float(toleration_s)


def controller_flags(spec: ClusterSpec) -> tuple[str, ...]:
    return (
        *_if_timeouts_are_short(spec, f"--node-monitor-grace-s={NODE_MONITOR_GRACE_S}"),
        *_if_timeouts_are_short(spec, f"--controlled-pod-toleration-s={TOLERATION_S}"),
    )


def apiserver_flags(spec: ClusterSpec) -> tuple[str, ...]:
    return _if_timeouts_are_short(spec, f"--controlled-pod-toleration-s={TOLERATION_S}")


def node_agent_flags(spec: ClusterSpec) -> tuple[str, ...]:
    # A strict cluster keeps the frequent heartbeat, so that a shortened grace period works.
    return () if spec.machine else spec.unless_patched(f"--heartbeat-s={HEARTBEAT_S}")


def _if_timeouts_are_short(spec: ClusterSpec, flag: str) -> tuple[str, ...]:
    return () if spec.machine or spec.strict else spec.unless_patched(flag)
