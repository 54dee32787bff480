"""The controllers of this package, by name."""

from ..parts import ControllerFactories
from .cidrs import service_cidrs
from .endpoints import endpoint_objects, endpoint_slices
from .load_balancers import load_balancers
from .mirrors import endpoint_mirrors

LOOPS: ControllerFactories = {
    "endpointslice": endpoint_slices,
    "endpoints": endpoint_objects,
    "endpointslice-mirroring": endpoint_mirrors,
    "service-cidr": service_cidrs,
    "service-lb": load_balancers,
}
