"""The ServiceCIDR reconciler: marks a range ready, and blocks its deletion while it is in use.

Source: Kubernetes pkg/controller/servicecidrs/servicecidrs_controller.go.
"""

import ipaddress
from collections.abc import Iterator
from datetime import datetime, timedelta

from pybernetes.api.networking_v1 import ServiceCIDR
from pybernetes.machinery import timestamps
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Patch, RecheckAt

FINALIZER = "networking.k8s.io/service-cidr-finalizer"

DELETION_GRACE = timedelta(seconds=10)
"""How long API servers that have not seen the deletion may still allocate from the range."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    cidr: ServiceCIDR
    others: tuple[ServiceCIDR, ...]
    """All other ServiceCIDRs."""
    addresses: tuple[str, ...]
    """Names of all IPAddress objects."""
    now: datetime


def reconcile(observed: Observed) -> Iterator[Action]:
    """Add the finalizer and set Ready; remove the finalizer once a deleted range is unused.

    Kubernetes: `sync`.
    """
    cidr = observed.cidr
    deleted_at = cidr.metadata.deletion_timestamp
    finalizers = cidr.metadata.finalizers
    if deleted_at is None:
        if FINALIZER not in finalizers:
            yield Patch(cidr, {"metadata": {"finalizers": [*finalizers, FINALIZER]}})
        elif not is_ready(cidr):
            yield _patch_ready(observed, ready=True)
    elif FINALIZER in finalizers:
        if _is_in_use(observed):
            if is_ready(cidr):
                yield _patch_ready(observed, ready=False)
        elif observed.now < deleted_at + DELETION_GRACE:
            yield RecheckAt(deleted_at + DELETION_GRACE)
        else:
            remaining = [name for name in finalizers if name != FINALIZER]
            yield Patch(cidr, {"metadata": {"finalizers": remaining}})


def _is_in_use(observed: Observed) -> bool:
    """Whether the range has an allocated address that no other ready range covers.

    Kubernetes: `canDeleteCIDR`.
    """
    other_networks = [
        network
        for other in observed.others
        if other.metadata.deletion_timestamp is None and is_ready(other)
        for network in _networks(other)
    ]
    networks = _networks(observed.cidr)
    return any(
        any(address in network for network in networks)
        and not any(address in network for network in other_networks)
        for address in map(ipaddress.ip_address, observed.addresses)
    )


def _networks(cidr: ServiceCIDR) -> list[ipaddress.IPv4Network | ipaddress.IPv6Network]:
    return [ipaddress.ip_network(text) for text in cidr.spec.cidrs]


def _patch_ready(observed: Observed, *, ready: bool) -> Patch:
    condition: Json = {
        "type": "Ready",
        "status": "True" if ready else "False",
        "reason": "" if ready else "Terminating",
        "message": "Kubernetes Service CIDR is ready"
        if ready
        else (
            "There are still IPAddresses referencing the ServiceCIDR, "
            "please remove them or create a new ServiceCIDR"
        ),
        "lastTransitionTime": timestamps.format(observed.now),
    }
    return Patch(observed.cidr, {"status": {"conditions": [condition]}}, subresource="status")
