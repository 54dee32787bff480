"""The hashes of htpasswd files. Those of crypt were made with `openssl passwd`."""

import pytest

from pybernetes.services.proxy.core.gateway.passwords import is_supported, verify


@pytest.mark.sampled
@pytest.mark.parametrize(
    "hashed",
    [
        b"$apr1$r31.abc/$YyudBzeVXRB6u62N81Mq60",
        b"$1$salt$W7Y1vPGGtxGVIY6qatM5e0",
        b"$5$rounds=1000$salt$NmKRHvlc5I4i1/TtZsavvtV1OesPJP7HP72Tyaq3m83",
        b"$6$saltsalt$G9wFFnnUFCPffgjGaIp8t6onbqx3zGbMIn93ecLfBFGJpBV3/0HPLZ17qYbjb.WJDtXb"
        b"muMlQ9NnvzVms5ZXj.",
        b"$2y$04$MxOHfpoobA/9/c7zN5U/aO3vsZSm8hBTJKdOy1jqFXzv3pClVQzzK",
        b"{SHA}mN7MYuzjmaIu0w1JDvMzvn/ec4U=",
        b"{SSHA}ZiagWDkTqRb5dGI8jNjih9ltdZxzYWx0",
        b"{PLAIN}correct horse battery",
    ],
)
def test_only_the_right_password_is_accepted(hashed: bytes) -> None:
    attempts = (b"correct horse battery", b"correct horse", b"", b"\0", b"x" * 100, hashed)
    assert is_supported(hashed)
    assert [verify(each, hashed) for each in attempts] == [True] + [False] * 5


@pytest.mark.parametrize(
    "hashed",
    [b"", b"secret", b"{SHA}YQ==", b"$2y$31$" + b"e" * 53, b"$6$rounds=999999$a$" + b"e" * 86],
)
def test_unknown_and_too_slow_hashes_are_not_supported(hashed: bytes) -> None:
    assert not is_supported(hashed)
