"""The ServiceCIDR reconciler: the Ready condition and the finalizer."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from pybernetes.api.networking_v1 import ServiceCIDR
from pybernetes.services.controller.core.actions import Action, Patch, RecheckAt
from pybernetes.services.controller.core.networking.servicecidr import (
    DELETION_GRACE,
    FINALIZER,
    Observed,
    reconcile,
)

NOW = datetime(2026, 1, 1, tzinfo=UTC)
READY = {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}


def cidr(
    name: str,
    *cidrs: str,
    ready: bool = True,
    deleted: datetime | None = None,
    has_finalizer: bool = True,
) -> ServiceCIDR:
    metadata: dict[str, Any] = {"name": name, "finalizers": [FINALIZER] if has_finalizer else []}
    if deleted is not None:
        metadata["deletionTimestamp"] = deleted.isoformat()
    tree = {
        "metadata": metadata,
        "spec": {"cidrs": list(cidrs)},
        "status": {"conditions": [READY] if ready else []},
    }
    return msgspec.convert(tree, ServiceCIDR)


def actions(
    service_cidr: ServiceCIDR, *others: ServiceCIDR, addresses: tuple[str, ...] = ()
) -> list[Action]:
    return list(reconcile(Observed(service_cidr, others, addresses, NOW)))


def finalizers(action: Action) -> list[str]:
    assert isinstance(action, Patch)
    names: list[str] = action.tree["metadata"]["finalizers"]
    return names


def ready(action: Action) -> str:
    assert isinstance(action, Patch)
    assert action.subresource == "status"
    status: str = action.tree["status"]["conditions"][0]["status"]
    return status


def test_new_service_cidr_gets_the_finalizer_before_it_is_ready() -> None:
    (patch,) = actions(cidr("a", "10.1.0.0/24", ready=False, has_finalizer=False))
    assert finalizers(patch) == [FINALIZER]
    (status_patch,) = actions(cidr("a", "10.1.0.0/24", ready=False))
    assert ready(status_patch) == "True"
    assert actions(cidr("a", "10.1.0.0/24")) == []


def test_deletion_is_blocked_while_an_ip_address_is_in_the_range() -> None:
    terminating = cidr("a", "10.1.0.0/24", deleted=NOW - timedelta(hours=1))
    (status_patch,) = actions(terminating, addresses=("10.1.0.7", "10.2.0.1"))
    assert ready(status_patch) == "False"
    (patch,) = actions(terminating, addresses=("10.2.0.1", "2001:db8::1"))
    assert finalizers(patch) == []


def test_deletion_proceeds_if_another_ready_cidr_covers_the_addresses() -> None:
    terminating = cidr("a", "10.1.0.0/24", deleted=NOW - timedelta(hours=1))
    wider = cidr("b", "10.1.0.0/16")
    (patch,) = actions(terminating, wider, addresses=("10.1.0.7",))
    assert finalizers(patch) == []
    for other in (cidr("b", "10.1.0.0/16", ready=False), cidr("b", "10.1.0.0/16", deleted=NOW)):
        (status_patch,) = actions(terminating, other, addresses=("10.1.0.7",))
        assert ready(status_patch) == "False"


def test_finalizer_removal_waits_for_the_deletion_grace_period() -> None:
    assert actions(cidr("a", "10.1.0.0/24", deleted=NOW)) == [RecheckAt(NOW + DELETION_GRACE)]
    assert actions(cidr("a", "10.1.0.0/24", deleted=NOW, has_finalizer=False)) == []
