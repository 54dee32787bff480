"""Matching of RBAC rules against requests."""

import pytest

from pybernetes.services.apiserver.core.auth.grants import ALL, Access, PathGrant, ResourceGrant


@pytest.mark.parametrize(
    ("resources", "resource", "subresource", "covered"),
    [
        (("pods",), "pods", "", True),
        (("pods",), "pods", "log", False),
        (("pods/log",), "pods", "log", True),
        (("pods/log",), "pods", "", False),
        (("*/scale",), "deployments", "scale", True),
        (("*/scale",), "deployments", "", False),
        (("*",), "pods", "exec", True),
    ],
)
def test_subresource_needs_its_own_grant(
    resources: tuple[str, ...], resource: str, subresource: str, covered: bool
) -> None:
    grant = ResourceGrant(("get",), ("",), resources)
    assert grant.covers(Access(verb="get", resource=resource, subresource=subresource)) is covered


def test_resource_names_restrict_a_grant() -> None:
    grant = ResourceGrant(("get",), (ALL,), ("secrets",), ("mine",))
    assert grant.covers(Access(verb="get", resource="secrets", name="mine"))
    assert not grant.covers(Access(verb="get", resource="secrets", name="yours"))
    assert not grant.covers(Access(verb="get", resource="secrets"))


def test_a_group_and_a_verb_must_both_be_granted() -> None:
    grant = ResourceGrant(("list",), ("apps",), (ALL,))
    assert grant.covers(Access(verb="list", group="apps", resource="deployments"))
    assert not grant.covers(Access(verb="get", group="apps", resource="deployments"))
    assert not grant.covers(Access(verb="list", group="batch", resource="jobs"))


def test_path_matches_exactly_or_by_wildcard_prefix() -> None:
    grant = PathGrant(("get",), ("/api", "/openapi/*"))
    assert grant.covers(Access(verb="get", path="/api"))
    assert grant.covers(Access(verb="get", path="/openapi/v3"))
    assert not grant.covers(Access(verb="get", path="/api/v1"))
    assert not grant.covers(Access(verb="post", path="/api"))
    assert not grant.covers(Access(verb="get", resource="pods"))
