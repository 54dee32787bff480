"""Constrained impersonation: the modes that apply to a user, and their permissions."""

from pybernetes.services.apiserver.core.auth.grants import Access
from pybernetes.services.apiserver.core.auth.impersonation import (
    NODE_NAME,
    ImpersonatedUser,
    Mode,
    modes,
)

LIST = Access(verb="list", resource="pods", namespace="a")
AGENT = "system:serviceaccount:a:agent"


def modes_for(target: ImpersonatedUser, requester: str = "bob", node: str = "") -> dict[str, Mode]:
    extra = [(NODE_NAME, (node,))] if node else []
    return {mode.constraint: mode for mode in modes(requester, extra, target, LIST)}


def test_available_modes_depend_on_the_impersonated_name() -> None:
    assert list(modes_for(ImpersonatedUser("jane"))) == ["impersonate:user-info", ""]
    assert list(modes_for(ImpersonatedUser("system:serviceaccount:a:b"))) == [
        "impersonate:serviceaccount",
        "",
    ]
    assert list(modes_for(ImpersonatedUser("system:serviceaccount:a:b", uid="1"))) == [""]
    assert list(modes_for(ImpersonatedUser("system:node:n"))) == ["impersonate:arbitrary-node", ""]
    assert list(modes_for(ImpersonatedUser("system:node:n"), AGENT, "n")) == [
        "impersonate:associated-node",
        "impersonate:arbitrary-node",
        "",
    ]
    assert "impersonate:associated-node" not in modes_for(
        ImpersonatedUser("system:node:n"), AGENT, "other"
    )


def test_constrained_mode_checks_both_the_request_and_the_user() -> None:
    mode = modes_for(ImpersonatedUser("jane", groups=("dev",)))["impersonate:user-info"]
    accesses = [access for need in mode.needs for access in need.accesses]
    assert [(each.verb, each.group, each.resource, each.name) for each in accesses] == [
        ("impersonate-on:user-info:list", "", "pods", ""),
        ("impersonate:user-info", "authentication.k8s.io", "users", "jane"),
        ("impersonate:user-info", "authentication.k8s.io", "groups", "dev"),
    ]


def test_wildcard_permission_replaces_checks_of_many_groups() -> None:
    groups = ("a", "b", "c", "d")
    constrained, legacy = modes_for(ImpersonatedUser("jane", groups=groups)).values()
    assert constrained.needs[-1].instead is not None
    assert constrained.needs[-1].instead.name == "*"
    assert legacy.needs[-1].instead is None


def test_only_legacy_mode_can_impersonate_system_masters() -> None:
    constrained, legacy = modes_for(ImpersonatedUser("jane", groups=("system:masters",))).values()
    assert constrained.needs[-1].refusal == "impersonating the system:masters group is not allowed"
    assert not legacy.needs[-1].refusal


def test_nodes_and_service_accounts_get_their_implied_groups() -> None:
    node = modes_for(ImpersonatedUser("system:node:n"))
    assert node["impersonate:arbitrary-node"].groups == ("system:nodes",)
    assert node[""].groups == ()
    assert modes_for(ImpersonatedUser("system:serviceaccount:a:b"))[""].groups == (
        "system:serviceaccounts",
        "system:serviceaccounts:a",
    )
