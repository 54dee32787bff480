import orjson
import pytest

from pybernetes.testbed.rewinding import is_heartbeat, is_housekeeping, is_plain_data

LEASE = b"/registry/coordination.k8s.io/leases/kube-node-lease/node-1"


@pytest.mark.parametrize(
    ("key", "managers", "expected"),
    [
        (LEASE, ["nodeagent"], True),
        (LEASE, ["nodeagent", "kubectl"], False),
        (LEASE, [], False),
        (b"/registry/nodes/node-1", ["nodeagent"], False),
    ],
)
def test_only_a_services_own_late_writes_are_housekeeping(key, managers, expected) -> None:
    value = {"metadata": {"managedFields": [{"manager": each} for each in managers]}}
    assert is_housekeeping(key, orjson.dumps(value)) is expected


@pytest.mark.parametrize(
    ("key", "expected"),
    [
        (b"/registry/configmaps/default/a", True),
        (b"/registry/example.com/carts/default/a", True),
        (b"/registry/cluster.x-k8s.io/machines/default/a", True),
        (b"/registry/pods/default/a.b", False),
        (b"/registry/apps/deployments/default/a", False),
        (b"/registry/gateway.networking.k8s.io/gateways/default/a", False),
    ],
)
def test_only_objects_without_a_built_in_controller_are_plain_data(key, expected) -> None:
    assert is_plain_data(key) is expected


def test_a_node_may_change_only_in_the_time_of_its_report() -> None:
    def node(time: str, status: str) -> bytes:
        condition = {"type": "Ready", "status": status, "lastHeartbeatTime": time}
        return orjson.dumps({"status": {"conditions": [condition]}})

    assert is_heartbeat(b"/registry/nodes/a", node("1", "True"), node("2", "True"))
    assert not is_heartbeat(b"/registry/nodes/a", node("1", "True"), node("2", "False"))
    assert not is_heartbeat(b"/registry/pods/default/a", node("1", "True"), node("2", "True"))
