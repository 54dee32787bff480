"""The controllers of this package, by name."""

from ..parts import ControllerFactories
from .lifecycle import node_lifecycle_controller
from .pod_garbage import pod_garbage
from .taint_eviction import taint_evictions
from .ttl import node_ttls

LOOPS: ControllerFactories = {
    "node-lifecycle": node_lifecycle_controller,
    "taint-eviction": taint_evictions,
    "pod-garbage-collector": pod_garbage,
    "ttl": node_ttls,
}
