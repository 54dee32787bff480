"""The role name of metrics-server is free, and bindings to it work with and without that add-on."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.apiserver_process import BOB, ApiServerProcess, running_apiserver
from tests.support.waiting import until

RBAC = "rbac.authorization.k8s.io"
ROLES = f"/apis/{RBAC}/v1/clusterroles"
FORMER = "system:aggregated-metrics-reader"
CURRENT = "system:pybernetes-metrics-reader"


def role(*resources: str, **metadata: Any) -> dict[str, Any]:
    rule = {
        "apiGroups": ["metrics.k8s.io"],
        "resources": resources,
        "verbs": ["get", "list", "watch"],
    }
    head = {"apiVersion": f"{RBAC}/v1", "kind": "ClusterRole"}
    return {**head, "metadata": {"name": FORMER, **metadata}, "rules": [rule]}


def released_role(**more_labels: str) -> dict[str, Any]:
    """Return the role as release 0.5.0 has created it."""
    labels = {"kubernetes.io/bootstrapping": "rbac-defaults", f"{RBAC}/aggregate-to-view": "true"}
    annotations = {"rbac.authorization.kubernetes.io/autoupdate": "true"}
    return role("nodes", "pods", labels=labels | more_labels, annotations=annotations)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ApiServerProcess]:
    """A server on which Bob is bound to the former name."""
    with running_apiserver(tmp_path, "pybernetes") as server:
        binding = ("clusterrolebinding", "metrics", f"--clusterrole={FORMER}", f"--user={BOB}")
        server.kubectl("create", *binding)
        yield server


def may_list(server: ApiServerProcess, resource: str) -> bool:
    attributes = {"verb": "list", "group": "metrics.k8s.io", "resource": resource}
    path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
    _, review = server.request("POST", path, {"spec": {"resourceAttributes": attributes}}, user=BOB)
    return bool(review["status"]["allowed"])


def restart(server: ApiServerProcess) -> None:
    """Restart the API server, and wait until it has reconciled the default roles."""
    last_binding = f"/apis/{RBAC}/v1/namespaces/kube-system/rolebindings"
    last_binding += "/system::leader-locking-kube-scheduler"
    _, binding = server.request("GET", last_binding)
    assert server.request("PUT", last_binding, {**binding, "subjects": []})[0] == 200
    server.stop("apiserver")
    server.start_apiserver()
    until(lambda: server.request("GET", last_binding)[1].get("subjects"))


@pytest.mark.parametrize("command", [("create",), ("apply", "--server-side")], ids=" ".join)
def test_a_binding_follows_the_add_ons_role_while_that_exists(
    server: ApiServerProcess, command: tuple[str, ...]
) -> None:
    assert may_list(server, "nodes")
    server.kubectl(*command, "-f", "-", stdin=role("pods"))
    until(lambda: not may_list(server, "nodes"))
    assert may_list(server, "pods")
    server.kubectl("delete", "clusterrole", FORMER)
    assert may_list(server, "nodes")
    server.kubectl("delete", "clusterrole", CURRENT)
    until(lambda: not may_list(server, "nodes"))


def test_a_user_who_holds_the_permissions_may_bind_the_former_name(
    server: ApiServerProcess,
) -> None:
    server.kubectl("create", "clusterrole", "binder", "--verb=create", "--resource=rolebindings")
    server.kubectl("create", "clusterrolebinding", "b", "--clusterrole=binder", f"--user={BOB}")
    binding = ("create", "rolebinding", f"--clusterrole={FORMER}", "--user=ann")
    server.kubectl(*binding, "allowed", user=BOB)
    server.kubectl("delete", "clusterrolebinding", "metrics")
    until(lambda: not may_list(server, "pods"))
    assert "not currently held" in server.kubectl(*binding, "refused", user=BOB, fails=True)


@pytest.mark.core
def test_an_upgrade_frees_the_name_and_keeps_the_binding_working(server: ApiServerProcess) -> None:
    server.kubectl("create", "-f", "-", stdin=released_role())
    server.kubectl("delete", "clusterrole", CURRENT)
    restart(server)
    assert server.request("GET", f"{ROLES}/{FORMER}")[0] == 404
    assert may_list(server, "nodes")


@pytest.mark.parametrize(
    ("stored", "flags"),
    [
        (released_role(team="ops"), ()),
        (role("nodes", "pods"), ()),
        (released_role(), ("--endpoint-reconciler-type=lease", "--advertise-address=192.0.2.1")),
    ],
    ids=["changed by a user", "the add-on's", "older API servers may need it"],
)
def test_an_upgrade_keeps_the_role(
    server: ApiServerProcess, stored: dict[str, Any], flags: tuple[str, ...]
) -> None:
    _, created = server.request("POST", ROLES, stored)
    server.flags = flags
    restart(server)
    assert server.request("GET", f"{ROLES}/{FORMER}") == (200, created)
