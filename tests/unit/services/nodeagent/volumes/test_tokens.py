"""Service account tokens are cached, refreshed in time, and kept during an API outage."""

from datetime import timedelta
from typing import Any

import pytest

from pybernetes.api.core_v1 import (
    ObjectMeta,
    Pod,
    PodSpec,
    ProjectedVolumeSource,
    ServiceAccountTokenProjection,
    Volume,
    VolumeProjection,
)
from pybernetes.component.clock import FakeClock
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import Unavailable
from pybernetes.machinery.resource import Json, Resource
from pybernetes.services.nodeagent.core.pods.environment import TokenKey
from pybernetes.services.nodeagent.volumes.tokens import Tokens

HOUR = TokenKey("", 3600)


class FakeIssuer:
    """Issues numbered tokens, and can be made unavailable."""

    def __init__(self, clock: FakeClock) -> None:
        self._clock = clock
        self.requests: list[Json] = []
        self.is_unavailable = False

    async def create_raw(self, resource: Resource, obj: Json, namespace: str, **_: Any) -> Json:
        if self.is_unavailable:
            raise Unavailable("away")
        self.requests.append(obj["spec"])
        lifetime = timedelta(seconds=obj["spec"]["expirationSeconds"])
        expires = timestamps.format(self._clock.now() + lifetime)
        return {"status": {"token": f"t{len(self.requests)}", "expirationTimestamp": expires}}


def pod(*projections: ServiceAccountTokenProjection) -> Pod:
    sources = tuple(VolumeProjection(service_account_token=each) for each in projections)
    volume = Volume(name="token", projected=ProjectedVolumeSource(sources=sources))
    meta = ObjectMeta(name="web", namespace="default", uid="uid-1")
    return Pod(metadata=meta, spec=PodSpec(volumes=(volume,)))


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture
def issuer(clock: FakeClock) -> FakeIssuer:
    return FakeIssuer(clock)


@pytest.fixture
def tokens(issuer: FakeIssuer, clock: FakeClock) -> Tokens:
    return Tokens(issuer, clock)  # type: ignore[arg-type]


async def test_token_is_refreshed_at_80_percent_of_its_lifetime(
    tokens: Tokens, issuer: FakeIssuer, clock: FakeClock
) -> None:
    web = pod(ServiceAccountTokenProjection(path="token"))
    assert await tokens.of(web) == {HOUR: "t1"}
    bound = {"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": "uid-1"}
    assert issuer.requests == [
        {"audiences": [], "expirationSeconds": 3600, "boundObjectRef": bound}
    ]
    clock.advance(2879)
    assert await tokens.of(web) == {HOUR: "t1"}
    clock.advance(1)
    assert await tokens.of(web) == {HOUR: "t2"}


async def test_valid_token_is_kept_while_the_api_server_is_unavailable(
    tokens: Tokens, issuer: FakeIssuer, clock: FakeClock
) -> None:
    web = pod(ServiceAccountTokenProjection(path="token"))
    await tokens.of(web)
    issuer.is_unavailable = True
    clock.advance(3599)
    assert await tokens.of(web) == {HOUR: "t1"}
    clock.advance(1)
    with pytest.raises(Unavailable):
        await tokens.of(web)


async def test_one_token_is_requested_per_audience_and_lifetime(
    tokens: Tokens, issuer: FakeIssuer
) -> None:
    vault = ServiceAccountTokenProjection(audience="vault", expiration_seconds=600, path="v")
    default = ServiceAccountTokenProjection(path="a")
    duplicate = ServiceAccountTokenProjection(path="b")
    assert await tokens.of(pod(default, vault, duplicate)) == {
        HOUR: "t1",
        TokenKey("vault", 600): "t2",
    }
    tokens.forget("uid-1")
    await tokens.of(pod(default))
    assert len(issuer.requests) == 3


async def test_pod_without_a_token_volume_requests_no_token(
    tokens: Tokens, issuer: FakeIssuer
) -> None:
    assert await tokens.of(pod()) == {}
    assert issuer.requests == []
