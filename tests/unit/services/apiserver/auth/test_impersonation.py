"""Impersonation headers and their authorization."""

import pytest

from pybernetes.machinery.errors import BadRequest, Forbidden
from pybernetes.services.apiserver.auth.authn import AUTHENTICATED, MASTERS, UNAUTHENTICATED, User
from pybernetes.services.apiserver.auth.authz import Authorizers
from pybernetes.services.apiserver.auth.impersonation import authorize_impersonation, is_requested
from pybernetes.services.apiserver.core.auth.grants import Access

ADMIN = User("admin", (MASTERS, AUTHENTICATED))
BOB = User("bob", (AUTHENTICATED,))

LIST = Access(verb="list", resource="pods", namespace="a")


async def impersonate(user: User, *pairs: tuple[str, str]) -> User:
    return (await authorize_impersonation(user, LIST, pairs, Authorizers(())))[0]


def test_only_impersonate_headers_request_impersonation() -> None:
    assert is_requested({b"accept": b"*/*", b"impersonate-user": b"bob"})
    assert not is_requested({b"accept": b"*/*"})


async def test_user_groups_uid_and_extra_are_impersonated() -> None:
    user = await impersonate(
        ADMIN,
        ("accept", "*/*"),
        ("impersonate-user", "jane"),
        ("impersonate-group", "dev"),
        ("impersonate-group", "ops"),
        ("impersonate-uid", "7"),
        ("impersonate-extra-Acme.com%2fScopes", "view"),
        ("impersonate-extra-acme.com%2fscopes", "edit"),
    )
    assert user == User(
        "jane", ("dev", "ops", AUTHENTICATED), "7", (("acme.com/scopes", ("view", "edit")),)
    )


async def test_impersonated_service_account_gets_its_groups() -> None:
    user = await impersonate(ADMIN, ("impersonate-user", "system:serviceaccount:a:b"))
    assert user.groups == ("system:serviceaccounts", "system:serviceaccounts:a", AUTHENTICATED)


async def test_anonymous_user_gets_the_unauthenticated_group() -> None:
    user = await impersonate(ADMIN, ("impersonate-user", "system:anonymous"))
    assert user.groups == (UNAUTHENTICATED,)


async def test_impersonation_without_permission_is_forbidden() -> None:
    with pytest.raises(Forbidden) as raised:
        await impersonate(BOB, ("impersonate-user", "jane"))
    assert raised.value.message == (
        'pods is forbidden: User "bob" cannot impersonate-on:user-info:list resource "pods" '
        'in API group "" in the namespace "a"'
    )


async def test_groups_without_a_user_are_a_bad_request() -> None:
    with pytest.raises(BadRequest) as raised:
        await impersonate(ADMIN, ("impersonate-group", "dev"))
    assert raised.value.message == (
        'requested &user.DefaultInfo{Name:"", UID:"", Groups:[]string{"dev"}, '
        "Extra:map[string][]string(nil)} without impersonating a user name"
    )
