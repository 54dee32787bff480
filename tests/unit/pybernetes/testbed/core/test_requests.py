"""The request log: occurrences, its size limit, and RBAC rules."""

import pytest

from pybernetes.testbed.core.requests import Request, RequestLog


def test_occurrences_are_counted_by_name_and_by_name_without_suffix() -> None:
    log = RequestLog()
    names = ("web-aaaaa", "web-bbbbb", "web-aaaaa", "web-?????", "db-aaaaa")
    counts = [log.count(Request("patch", "", "pods", name=name)) for name in names]
    assert counts == [(1, 1), (1, 2), (2, 3), (4, 4), (1, 1)]
    assert log.count(Request("patch", "", "pods", "status", name="web-aaaaa")) == (1, 1)


def test_rules_include_requests_that_no_longer_fit() -> None:
    log = RequestLog(size_max=1)
    for request in (
        Request("watch", "", "secrets"),
        Request("list", "", "secrets"),
        Request("patch", "apps", "deployments", code=201),
        Request("patch", "apps", "deployments", "status", code=403),
        Request("get", "", "pods", "exec"),
        Request("get", name="/version"),
    ):
        log.append(request)
    assert (log.total, len(log.requests)) == (6, 1)
    assert log.rules() == [
        {"apiGroups": [""], "resources": ["pods/exec"], "verbs": ["get", "create"]},
        {"apiGroups": [""], "resources": ["secrets"], "verbs": ["list", "watch"]},
        {"apiGroups": ["apps"], "resources": ["deployments"], "verbs": ["create", "patch"]},
        {"apiGroups": ["apps"], "resources": ["deployments/status"], "verbs": ["patch"]},
    ]
    log.clear()
    assert (log.total, log.rules()) == (0, [])


def test_a_request_prints_as_one_line() -> None:
    request = Request("patch", "apps", "deployments", "scale", "shop", "web", fault="kill_before")
    assert str(request) == "patch deployments.apps/scale shop/web: no response [kill_before]"


@pytest.mark.parametrize(
    ("holder", "duration_s", "is_starting", "is_election"),
    [
        ("anything", 3600, True, True),
        ("pod_0b0c4a5e-1111-4222-8333-444455556666", 15, False, True),
        ("laptop", 137, False, True),
        ("laptop", 3600, False, False),
        ("laptops", 15, False, False),
        ("0b0c4a5e-1111-4222-8333-444455556666", 15, False, False),
    ],
)
def test_a_lock_is_no_leader_election(
    holder: str, duration_s: int, is_starting: bool, is_election: bool
) -> None:
    log = RequestLog()
    log.append(
        Request("create", "", "leases", "", "ns", "a", changed=True), is_starting=is_starting
    )
    spec = {"holderIdentity": holder, "leaseDurationSeconds": duration_s}
    lease = {"metadata": {"namespace": "ns", "name": "a"}, "spec": spec}
    assert log.is_leader_election(lease, ("laptop", "")) == is_election
