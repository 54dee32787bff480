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
def test_component_is_healthy_while_its_lease_is_renewed(
    spec: dict[str, Any] | None, status: str, message: str
) -> None:
    component = of_lease("scheduler", None if spec is None else {"spec": spec}, NOW)
    assert component["metadata"] == {"name": "scheduler"}
    assert component["conditions"] == [{"type": "Healthy", "status": status, "message": message}]


def test_store_member_is_healthy_without_an_error() -> None:
    assert of_member(0, "")["conditions"][0] == {
        "type": "Healthy",
        "status": "True",
        "message": "ok",
    }
    unhealthy = of_member(1, "10.0.0.1:2379: refused")
    assert unhealthy["metadata"]["name"] == "etcd-1"
    assert unhealthy["conditions"][0]["status"] == "False"
