import orjson
import pytest

from pybernetes.testbed.rewinding import is_housekeeping, is_plain_data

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
