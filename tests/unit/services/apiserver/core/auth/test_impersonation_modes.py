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


def ways(wanted: ImpersonatedUser, asker: str = "bob", node: str = "") -> dict[str, Mode]:
    extra = [(NODE_NAME, (node,))] if node else []
    return {mode.constraint: mode for mode in modes(asker, extra, wanted, LIST)}


def test_which_ways_there_are_depends_on_the_name() -> None:
    assert list(ways(ImpersonatedUser("jane"))) == ["impersonate:user-info", ""]
    assert list(ways(ImpersonatedUser("system:serviceaccount:a:b"))) == [
        "impersonate:serviceaccount",
        "",
    ]
    assert list(ways(ImpersonatedUser("system:serviceaccount:a:b", uid="1"))) == [""]
    assert list(ways(ImpersonatedUser("system:node:n"))) == ["impersonate:arbitrary-node", ""]
    assert list(ways(ImpersonatedUser("system:node:n"), AGENT, "n")) == [
        "impersonate:associated-node",
        "impersonate:arbitrary-node",
        "",
    ]
    assert "impersonate:associated-node" not in ways(
        ImpersonatedUser("system:node:n"), AGENT, "other"
    )


def test_a_newer_right_is_for_the_request_and_for_the_user() -> None:
    mode = ways(ImpersonatedUser("jane", groups=("dev",)))["impersonate:user-info"]
    accesses = [access for need in mode.needs for access in need.accesses]
    assert [(each.verb, each.group, each.resource, each.name) for each in accesses] == [
        ("impersonate-on:user-info:list", "", "pods", ""),
        ("impersonate:user-info", "authentication.k8s.io", "users", "jane"),
        ("impersonate:user-info", "authentication.k8s.io", "groups", "dev"),
    ]


def test_one_right_may_stand_for_many() -> None:
    groups = ("a", "b", "c", "d")
    newer, oldest = ways(ImpersonatedUser("jane", groups=groups)).values()
    assert newer.needs[-1].instead is not None
    assert newer.needs[-1].instead.name == "*"
    assert oldest.needs[-1].instead is None


def test_only_the_oldest_right_makes_a_master() -> None:
    newer, oldest = ways(ImpersonatedUser("jane", groups=("system:masters",))).values()
    assert newer.needs[-1].refusal == "impersonating the system:masters group is not allowed"
    assert not oldest.needs[-1].refusal


def test_names_bring_their_groups() -> None:
    node = ways(ImpersonatedUser("system:node:n"))
    assert node["impersonate:arbitrary-node"].groups == ("system:nodes",)
    assert node[""].groups == ()
    assert ways(ImpersonatedUser("system:serviceaccount:a:b"))[""].groups == (
        "system:serviceaccounts",
        "system:serviceaccounts:a",
    )
