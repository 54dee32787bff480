"""API Priority and Fairness: FlowSchema matching and the default priority levels."""

import pytest

from pybernetes.services.apiserver.auth.authn import User
from pybernetes.services.apiserver.core.auth.grants import Access
from pybernetes.services.apiserver.core.flow_control.defaults import LEVELS, SCHEMAS, reconciled
from pybernetes.services.apiserver.core.flow_control.levels import levels_of
from pybernetes.services.apiserver.core.flow_control.schemas import schemas_of

AUTHENTICATED = "system:authenticated"
ADMIN = User("admin", ("system:masters", AUTHENTICATED))
BOB = User("bob", (AUTHENTICATED,))
NODE = User("system:node:a", ("system:nodes", AUTHENTICATED))
ROBOT = User("system:serviceaccount:default:robot", ("system:serviceaccounts", AUTHENTICATED))
DNS = User("system:serviceaccount:kube-system:dns", ("system:serviceaccounts", AUTHENTICATED))
LEASE = Access(verb="update", group="coordination.k8s.io", resource="leases", namespace="a")
POD = Access(verb="get", resource="pods", namespace="a")
STATUS = Access(verb="patch", resource="nodes", subresource="status")
HEALTH = Access(verb="get", path="/livez/ping")
OTHER = Access(verb="get", path="/apis")


@pytest.mark.parametrize(
    ("user", "access", "name", "flow"),
    [
        (ADMIN, POD, "exempt", ""),
        (BOB, HEALTH, "probes", ""),
        (BOB, OTHER, "global-default", "bob"),
        (BOB, POD, "global-default", "bob"),
        (NODE, LEASE, "system-node-high", NODE.name),
        (NODE, STATUS, "system-node-high", NODE.name),
        (NODE, POD, "system-nodes", NODE.name),
        (DNS, LEASE, "system-leader-election", DNS.name),
        (DNS, POD, "kube-system-service-accounts", "a"),
        (ROBOT, POD, "service-accounts", ROBOT.name),
        (User("system:kube-scheduler", (AUTHENTICATED,)), POD, "kube-scheduler", "a"),
    ],
)
def test_first_matching_flow_schema_applies(
    user: User, access: Access, name: str, flow: str
) -> None:
    matched = next(each for each in schemas_of(SCHEMAS) if each.covers(user, access))
    assert (matched.name, matched.flow(user, access)) == (name, flow)


def test_seats_are_divided_by_concurrency_shares() -> None:
    levels = levels_of(LEVELS, 600)
    assert {name: level.seats for name, level in levels.items()} == {
        "exempt": 0,
        "catch-all": 13,
        "system": 74,
        "node-high": 98,
        "leader-election": 25,
        "workload-high": 98,
        "workload-low": 245,
        "global-default": 49,
    }


def test_mandatory_config_is_restored_and_suggested_config_is_editable() -> None:
    catch_all = LEVELS[1]
    global_default = LEVELS[7]
    changed = {"type": "Limited", "limited": {"nominalConcurrencyShares": 1}}
    assert reconciled(catch_all, catch_all) is None
    lending = {"type": "Exempt", "exempt": {"nominalConcurrencyShares": 7, "lendablePercent": 50}}
    assert reconciled({**LEVELS[0], "spec": lending}, LEVELS[0]) is None
    result = reconciled({**catch_all, "spec": changed}, catch_all)
    assert result is not None
    assert result["spec"] == catch_all["spec"]
    edited = {"metadata": {"name": "global-default", "generation": 2}, "spec": changed}
    result = reconciled(edited, global_default)
    assert result is not None
    assert result["spec"] == changed
    assert result["metadata"]["annotations"] == {"apf.kubernetes.io/autoupdate-spec": "false"}
    assert reconciled(result, global_default) is None
