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
    name: str, *cidrs: str, ready: bool = True, deleted: datetime | None = None, held: bool = True
) -> ServiceCIDR:
    metadata: dict[str, Any] = {"name": name, "finalizers": [FINALIZER] if held else []}
    if deleted is not None:
        metadata["deletionTimestamp"] = deleted.isoformat()
    tree = {
        "metadata": metadata,
        "spec": {"cidrs": list(cidrs)},
        "status": {"conditions": [READY] if ready else []},
    }
    return msgspec.convert(tree, ServiceCIDR)


def seen(found: ServiceCIDR, *others: ServiceCIDR, addresses: tuple[str, ...] = ()) -> list[Action]:
    return list(reconcile(Observed(found, others, addresses, NOW)))


def finalizers(action: Action) -> list[str]:
    assert isinstance(action, Patch)
    found: list[str] = action.tree["metadata"]["finalizers"]
    return found


def ready(action: Action) -> str:
    assert isinstance(action, Patch)
    assert action.subresource == "status"
    status: str = action.tree["status"]["conditions"][0]["status"]
    return status


def test_a_new_range_is_held_before_it_comes_into_force() -> None:
    (held,) = seen(cidr("a", "10.1.0.0/24", ready=False, held=False))
    assert finalizers(held) == [FINALIZER]
    (forced,) = seen(cidr("a", "10.1.0.0/24", ready=False))
    assert ready(forced) == "True"
    assert seen(cidr("a", "10.1.0.0/24")) == []


def test_a_range_stays_as_long_as_a_service_lives_in_it() -> None:
    going = cidr("a", "10.1.0.0/24", deleted=NOW - timedelta(hours=1))
    (said,) = seen(going, addresses=("10.1.0.7", "10.2.0.1"))
    assert ready(said) == "False"
    (let_go,) = seen(going, addresses=("10.2.0.1", "2001:db8::1"))
    assert finalizers(let_go) == []


def test_a_range_may_go_when_another_one_has_its_addresses() -> None:
    going = cidr("a", "10.1.0.0/24", deleted=NOW - timedelta(hours=1))
    wider = cidr("b", "10.1.0.0/16")
    (let_go,) = seen(going, wider, addresses=("10.1.0.7",))
    assert finalizers(let_go) == []
    for other in (cidr("b", "10.1.0.0/16", ready=False), cidr("b", "10.1.0.0/16", deleted=NOW)):
        (said,) = seen(going, other, addresses=("10.1.0.7",))
        assert ready(said) == "False"


def test_servers_get_time_to_see_that_it_goes() -> None:
    assert seen(cidr("a", "10.1.0.0/24", deleted=NOW)) == [RecheckAt(NOW + DELETION_GRACE)]
    assert seen(cidr("a", "10.1.0.0/24", deleted=NOW, held=False)) == []
