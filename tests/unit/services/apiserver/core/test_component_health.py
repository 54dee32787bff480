"""ComponentStatus health, derived from Leases and store members."""

from datetime import UTC, datetime
from typing import Any

import pytest

from pybernetes.services.apiserver.core.component_health import of_lease, of_member

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
RENEWED = "2026-01-02T03:04:00.000000Z"


@pytest.mark.parametrize(
    ("spec", "status", "message"),
    [
        ({"holderIdentity": "a", "renewTime": RENEWED, "leaseDurationSeconds": 15}, "True", "ok"),
        (
            {"holderIdentity": "a", "renewTime": RENEWED, "leaseDurationSeconds": 4},
            "False",
            f"a has not renewed the Lease kube-system/kube-scheduler since {RENEWED}",
        ),
        (
            {"holderIdentity": "", "renewTime": RENEWED, "leaseDurationSeconds": 15},
            "False",
            "the Lease kube-system/kube-scheduler has no holder",
        ),
        (None, "Unknown", "the Lease kube-system/kube-scheduler does not exist"),
    ],
)
def test_who_renews_its_lease_is_healthy(
    spec: dict[str, Any] | None, status: str, message: str
) -> None:
    told = of_lease("scheduler", None if spec is None else {"spec": spec}, NOW)
    assert told["metadata"] == {"name": "scheduler"}
    assert told["conditions"] == [{"type": "Healthy", "status": status, "message": message}]


def test_a_member_of_the_store_is_healthy_when_nothing_is_wrong_with_it() -> None:
    assert of_member(0, "")["conditions"][0] == {
        "type": "Healthy",
        "status": "True",
        "message": "ok",
    }
    ill = of_member(1, "10.0.0.1:2379: refused")
    assert ill["metadata"]["name"] == "etcd-1"
    assert ill["conditions"][0]["status"] == "False"
