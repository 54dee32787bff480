"""A pod's resource requests and label identity, computed once and shared by equal pods."""

from typing import Final

from msgspec import msgpack

from pybernetes.api.core_v1 import PodSpec
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import BoundedCache, size_of
from pybernetes.rules import pod_resources as resources
from pybernetes.rules.host_ports import HostPort, occupied_by
from pybernetes.rules.pod_resources import Amounts

Likeness = tuple[str, bool, frozenset[tuple[str, str]]]
"""The (namespace, is terminating, labels) of a pod: everything that affinity terms can match on."""

AMOUNT_MAX: Final = 1 << 56
"""Larger amounts are capped, so that 100 times an amount still fits in 64 bits."""

_interned: Final[BoundedCache[Likeness, Likeness]] = BoundedCache()
_cache: Final[BoundedCache[bytes, "PodNeeds"]] = BoundedCache()
_encode: Final = msgpack.Encoder().encode


@dataclass(frozen=True, slots=True)
class PodNeeds:
    """A pod's requests and hostPorts. Shared, so do not mutate."""

    requests: Amounts
    counted: Amounts
    """The requests for scoring, with non-zero defaults for missing ones."""
    host_ports: frozenset[HostPort]


def needs_of(spec: PodSpec) -> PodNeeds:
    """Return a pod's requests and hostPorts; cached."""
    parts = [
        (each.resources, each.restart_policy, each.ports)
        for each in (*spec.init_containers, *spec.containers)
    ]
    key = _encode((len(spec.containers), parts, spec.resources, spec.overhead))
    needs = _cache.get(key)
    if needs is None:
        sidecars = [each for each in spec.init_containers if resources.is_sidecar(each)]
        needs = PodNeeds(
            capped(resources.requested(spec)),
            capped(resources.requested(spec, resources.DEFAULT_REQUESTS)),
            occupied_by(port for each in (*spec.containers, *sidecars) for port in each.ports),
        )
        _cache.put(key, needs)
    return needs


def capped(amounts: Amounts) -> Amounts:
    """Cap amounts so that they fit in the int64 columns."""
    return {name: min(amount, AMOUNT_MAX) for name, amount in amounts.items()}


def likeness_of(meta: ObjectMeta) -> Likeness:
    """Return the interned identity by which other pods' terms match a pod."""
    likeness = meta.namespace, meta.deletion_timestamp is not None, frozenset(meta.labels.items())
    return _interned.get(likeness) or _interned.put(likeness, likeness, size_of(likeness))
