import pytest

from pybernetes.engine.core import mirrors, references


@pytest.mark.parametrize(
    ("address", "api_root", "own_name"),
    [
        ("m.test", "/v2", "m.test/library/app:1"),
        ("https://m.test:5000/", "/v2", "m.test:5000/library/app:1"),
        ("m.test/v2/", "/v2", "m.test/library/app:1"),
        ("m.test/api/docker/hub", "/api/docker/hub/v2", "m.test/library/app:1"),
        ("m.test/v2/hub", "/v2/hub", "m.test/hub/library/app:1"),
        ("m.test/api?override_path", "/api", "m.test/library/app:1"),
        ("m.test?override_path", "", "m.test/library/app:1"),
        ("jo:secret@[::1]:5000", "/v2", "[::1]:5000/library/app:1"),
    ],
)
def test_an_address_gives_the_api_root_and_the_images_name(address, api_root, own_name) -> None:
    mirror = mirrors.parse(address)
    assert mirror.api_root == api_root
    assert str(mirror.own_name(references.parse("app:1"))) == own_name


def test_a_login_in_an_address_is_never_shown() -> None:
    mirror = mirrors.parse("http://jo:se%2Fcret@m.test/hub")
    assert (mirror.user, mirror.password, mirror.allows_http) == ("jo", "se/cret", True)
    assert str(mirror) == "m.test/hub"
    assert "cret" not in repr(mirror)


@pytest.mark.parametrize(
    ("registry", "mirror", "token_host", "is_of_registry"),
    [
        ("docker.io", "m.test", "auth.docker.io", True),
        ("registry.shop.example", "m.test", "shop.example", True),
        ("docker.shop.example", "m.test", "auth.shop.example:8443", True),
        ("docker.io", "m.test", "auth.m.test", False),
        ("a.shop.example", "b.shop.example", "auth.shop.example", False),
        ("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:1", True),
        ("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:2", False),
    ],
)
def test_a_token_service_in_the_registrys_domain_is_not_the_mirrors(
    registry, mirror, token_host, is_of_registry
) -> None:
    assert (
        mirrors.belongs_to_registry(token_host, registry=registry, mirror=mirror) == is_of_registry
    )


def test_the_wildcard_serves_registries_without_a_mirror_of_their_own() -> None:
    pairs = [("*", "any"), ("quay.io", "first"), ("quay.io", "second")]
    assert [each.host for each in mirrors.mirrors_of("quay.io", pairs)] == ["first", "second"]
    assert [each.host for each in mirrors.mirrors_of("ghcr.io", pairs)] == ["any"]
