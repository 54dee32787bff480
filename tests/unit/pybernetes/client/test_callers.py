"""Delegated authentication and authorization, and the caching of review results."""

from typing import Any, cast

import pytest

from pybernetes.api.authentication_v1 import TokenReview, TokenReviewStatus, UserInfo
from pybernetes.api.authorization_v1 import SubjectAccessReview, SubjectAccessReviewStatus
from pybernetes.client.callers import (
    ADMINISTRATORS,
    ALLOWED_S,
    AUTHENTICATED,
    KNOWN_S,
    REFUSED_S,
    Access,
    Callers,
    User,
)
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import FakeClock
from pybernetes.machinery.errors import Unauthorized, Unavailable
from pybernetes.transport.http.request import NO_BODY, Headers, Request
from pybernetes.transport.http2 import Peer

READ = Access("get", resource="nodes", subresource="metrics", name="node-1")


class Server:
    """A fake API server with one valid token and one allowed user; counts requests."""

    def __init__(self) -> None:
        self.requests = 0
        self.is_down = False

    async def create(self, kind: type, tree: dict[str, Any]) -> Any:
        self.requests += 1
        if self.is_down:
            raise Unavailable("nobody is there")
        if kind is SubjectAccessReview:
            allowed = tree["spec"]["user"] == "jane"
            return SubjectAccessReview(status=SubjectAccessReviewStatus(allowed=allowed))
        if tree["spec"]["token"] != "good":
            return TokenReview(status=TokenReviewStatus(error="invalid bearer token"))
        user = UserInfo(username="jane", groups=("g",))
        return TokenReview(status=TokenReviewStatus(authenticated=True, user=user))


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture
def server() -> Server:
    return Server()


@pytest.fixture
def callers(server: Server, clock: FakeClock) -> Callers:
    return Callers(cast("ObjectsClient", server), clock)


def request(authorization: str) -> Request:
    headers = Headers([(b"authorization", authorization.encode())] if authorization else [])
    return Request(
        method="GET",
        target=b"/metrics",
        version="1.1",
        headers=headers,
        peer=Peer("1.2.3.4:5", None),
        body=NO_BODY,
        body_bytes_max=0,
    )


async def test_token_review_is_cached_until_its_ttl(
    callers: Callers, server: Server, clock: FakeClock
) -> None:
    for _ in range(3):
        user = await callers.identify(request("Bearer good"))
        assert user == User("jane", ("g", AUTHENTICATED))
    assert server.requests == 1
    clock.advance(KNOWN_S)
    await callers.identify(request("bearer good"))
    assert server.requests == 2


@pytest.mark.parametrize("authorization", ["", "Basic good", "Bearer", "Bearer bad"])
async def test_missing_or_invalid_token_is_unauthorized(
    callers: Callers, authorization: str
) -> None:
    with pytest.raises(Unauthorized):
        await callers.identify(request(authorization))


async def test_allow_decisions_are_cached_longer_than_denials(
    callers: Callers, server: Server, clock: FakeClock
) -> None:
    jane = User("jane")
    joe = User("joe")
    assert (await callers.may(jane, READ), await callers.may(joe, READ)) == (True, False)
    clock.advance(REFUSED_S)
    assert (await callers.may(jane, READ), await callers.may(joe, READ)) == (True, False)
    assert server.requests == 3
    clock.advance(ALLOWED_S)
    assert await callers.may(jane, READ)
    assert server.requests == 4


async def test_administrators_are_authorized_while_the_api_server_is_down(
    callers: Callers, server: Server
) -> None:
    server.is_down = True
    assert await callers.may(User("admin", (ADMINISTRATORS,)), READ)
    with pytest.raises(Unavailable):
        await callers.may(User("jane"), READ)
    with pytest.raises(Unauthorized):
        await callers.identify(request("Bearer good"))
