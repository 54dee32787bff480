"""A pod's resource needs and what other pods match it by; shared by the pods of one template.

It is computed once, and kept once.
"""

from typing import Final

from msgspec import msgpack

from pybernetes.api.core_v1 import PodSpec
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.machinery import pod_resources as resources
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.host_ports import HostPort, occupied_by
from pybernetes.machinery.pod_resources import Amounts

KNOWN_MAX: Final = 10_000
"""Templates, or sets of labels, that are remembered; then all are forgotten."""

Likeness = tuple[str, bool, frozenset[tuple[str, str]]]
"""Namespace, whether it is leaving, and labels: all that others can ask about a pod."""

AMOUNT_MAX: Final = 1 << 56
"""More counts as this: a hundred times as much is still a number of 64 bits."""

_alike: Final[dict[Likeness, Likeness]] = {}
_known: Final[dict[bytes, "PodNeeds"]] = {}
_encode: Final = msgpack.Encoder().encode


@dataclass(frozen=True, slots=True)
class PodNeeds:
    """Amounts and ports. Not to be changed."""

    requests: Amounts
    counted: Amounts
    """Requests for scoring: what is unstated counts for something."""
    host_ports: frozenset[HostPort]


def needs_of(spec: PodSpec) -> PodNeeds:
    """Return what a pod takes of a node."""
    parts = [
        (each.resources, each.restart_policy, each.ports)
        for each in (*spec.init_containers, *spec.containers)
    ]
    key = _encode((len(spec.containers), parts, spec.resources, spec.overhead))
    found = _known.get(key)
    if found is None:
        sidecars = [each for each in spec.init_containers if resources.is_sidecar(each)]
        found = PodNeeds(
            capped(resources.requested(spec)),
            capped(resources.requested(spec, resources.DEFAULT_REQUESTS)),
            occupied_by(port for each in (*spec.containers, *sidecars) for port in each.ports),
        )
        if len(_known) >= KNOWN_MAX:
            _known.clear()
        _known[key] = found
    return found


def capped(amounts: Amounts) -> Amounts:
    """Return amounts that columns of numbers can hold."""
    return {name: min(amount, AMOUNT_MAX) for name, amount in amounts.items()}


def likeness_of(meta: ObjectMeta) -> Likeness:
    """Return what others can ask about a pod."""
    found = meta.namespace, meta.deletion_timestamp is not None, frozenset(meta.labels.items())
    if len(_alike) >= KNOWN_MAX:
        _alike.clear()
    return _alike.setdefault(found, found)
