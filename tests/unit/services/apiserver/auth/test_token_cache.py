"""Valid tokens are cached for a short time; invalid ones are never cached."""

from collections.abc import Sequence

from pybernetes.component.clock import FakeClock
from pybernetes.services.apiserver.auth.authn import Identified, User
from pybernetes.services.apiserver.auth.external_authenticators import TOKEN_TTL_S, TokenCache


class CountingAuthenticator:
    """A fake authenticator that accepts one token and counts calls."""

    calls = 0

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        self.calls += 1
        return Identified(User(token, ()), tuple(audiences)) if token == "good" else None


async def test_valid_token_is_cached_until_its_ttl() -> None:
    inner = CountingAuthenticator()
    clock = FakeClock()
    tokens = TokenCache(inner, clock)
    first = await tokens.identify("good", ["a"])
    assert await tokens.identify("good", ["a"]) is first
    assert inner.calls == 1
    await tokens.identify("good", ["b"])
    assert inner.calls == 2
    clock.advance(TOKEN_TTL_S)
    await tokens.identify("good", ["a"])
    assert inner.calls == 3
    for _ in range(2):
        assert await tokens.identify("bad", ["a"]) is None
    assert inner.calls == 5
