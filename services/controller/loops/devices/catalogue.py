"""The controllers of this package, by name."""

from ..parts import ControllerFactories
from .eviction import device_taint_evictions
from .resource_claims import resource_claims

LOOPS: ControllerFactories = {
    "resourceclaim": resource_claims,
    "device-taint-eviction": device_taint_evictions,
}
