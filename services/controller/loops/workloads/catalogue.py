"""The controllers of this package, by name."""

from ..parts import ControllerFactories
from .daemonsets import daemonsets
from .deployments import deployments
from .replicasets import replicasets, replicationcontrollers
from .statefulsets import statefulsets

LOOPS: ControllerFactories = {
    "replicaset": replicasets,
    "deployment": deployments,
    "statefulset": statefulsets,
    "replicationcontroller": replicationcontrollers,
    "daemonset": daemonsets,
}
