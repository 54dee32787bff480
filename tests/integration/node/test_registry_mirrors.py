"""Pulls through mirrors and proxies: the URLs, who gets which login, and the errors."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.engine.core.logins import Login
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.core.references import parse
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images import registry
from pybernetes.engine.images.pull import Puller
from pybernetes.engine.images.store import UnpackingStore
from tests.support.http_server import Handler, HttpServer
from tests.support.image_layers import image
from tests.support.image_registry import ImageRegistry

POD_LOGINS = [Login("ann", "of-registry")]


@pytest.fixture
def origin(monkeypatch: pytest.MonkeyPatch) -> Iterator[ImageRegistry]:
    monkeypatch.setattr(registry, "RETRY_S", 0.001)
    with ImageRegistry() as server:
        server.logins = {"ann:of-registry"}
        yield server


@pytest.fixture
def mirror() -> Iterator[ImageRegistry]:
    with ImageRegistry() as server:
        server.logins = {"jo:of-mirror"}
        yield server


@pytest.fixture
def store(tmp_path: Path) -> UnpackingStore:
    store = UnpackingStore(tmp_path / "store", REAL_OWNERS)
    store.open()
    return store


@pytest.fixture
def docker_login(tmp_path: Path, origin: ImageRegistry, mirror: ImageRegistry) -> Path:
    auths = {
        origin.host: {"username": "node", "password": "of-registry"},
        mirror.host: {"username": "jo", "password": "of-mirror"},
    }
    path = tmp_path / "config.json"
    path.write_text(json.dumps({"auths": auths}))
    return path


def logins_seen(server: ImageRegistry) -> set[str]:
    headers = {request.authorization for request in server.requests}
    encoded = [header.removeprefix("Basic ") for header in headers if header.startswith("Basic ")]
    return {base64.b64decode(each).decode() for each in encoded}


@pytest.mark.quick
async def test_each_host_gets_only_its_own_login_and_the_error_names_both(
    store, origin, mirror, docker_login
):
    puller = Puller(store, "x86_64", (), [(origin.host, f"{mirror.host}/hub")], docker_login)
    with pytest.raises(ImageError) as error:
        await puller.pull(parse(f"{origin.host}/app:1"), POD_LOGINS)
    assert str(error.value) == (
        f"mirror {mirror.host}/hub: {mirror.host}/app:1: not found at {mirror.host}:"
        f" manifest unknown; {mirror.host} denies access to app: authentication required;"
        f" registry {origin.host}: {origin.host}/app:1: not found at {origin.host}:"
        " manifest unknown"
    )
    assert (logins_seen(mirror), logins_seen(origin)) == ({"jo:of-mirror"}, {"ann:of-registry"})
    assert {each.path for each in mirror.requests} == {f"/hub/v2/app/manifests/1?ns={origin.host}"}
    assert {each.path for each in origin.requests} == {"/v2/app/manifests/1"}


async def test_a_project_of_a_mirror_is_a_part_of_the_tokens_scope(
    store, origin, mirror, docker_login
):
    mirror.uses_token_auth = True
    mirror.add("hub/app:1", image())
    puller = Puller(store, "x86_64", (), [("*", f"{mirror.host}/v2/hub")], docker_login)
    pulled = await puller.pull(parse(f"{origin.host}/app:1"), POD_LOGINS)
    assert store.find(f"{origin.host}/app:1") == pulled
    assert mirror.requests[1].path == "/token?service=test&scope=repository:hub/app:pull"
    assert origin.requests == []


async def test_a_mirrors_login_does_not_follow_a_redirect_to_the_registry(
    store, origin, mirror, docker_login
):
    mirror.add("app:1", image())
    mirror.blob_redirect_url = f"http://{origin.host}"
    puller = Puller(store, "x86_64", (), [(origin.host, mirror.host)], docker_login)
    with pytest.raises(ImageError, match=f"^mirror {mirror.host}: "):
        await puller.pull(parse(f"{origin.host}/app:1"), ())
    assert any("/blobs/" in each.path for each in origin.requests)
    assert logins_seen(origin) == set()


async def test_a_mirrors_login_is_not_sent_to_the_registrys_token_service(
    store, origin, mirror, docker_login
):
    mirror.uses_token_auth = True
    mirror.token_host = origin.host
    origin.logins = {""}
    mirror.add("app:1", image())
    puller = Puller(store, "x86_64", (), [(origin.host, mirror.host)], docker_login)
    await puller.pull(parse(f"{origin.host}/app:1"), ())
    assert {each.path.partition("?")[0] for each in origin.requests} == {"/token"}
    assert logins_seen(origin) == set()


async def test_a_mirror_that_refuses_its_login_is_tried_without_it(
    store, origin, mirror, docker_login
):
    mirror.uses_token_auth = True
    mirror.logins = {""}  # only anonymous clients get a token
    mirror.add("app:1", image())
    puller = Puller(store, "x86_64", (), [(origin.host, mirror.host)], docker_login)
    await puller.pull(parse(f"{origin.host}/app:1"), ())
    assert (logins_seen(mirror), origin.requests) == ({"jo:of-mirror"}, [])


async def test_a_login_in_the_address_is_used_and_not_shown(store, origin, mirror):
    mirror.add("app:1", image())
    puller = Puller(store, "x86_64", (), [(origin.host, f"jo:of-mirror@{mirror.host}")])
    await puller.pull(parse(f"{origin.host}/app:1"), ())
    with pytest.raises(ImageError, match=f"^mirror {mirror.host}: ") as error:
        await puller.pull(parse(f"{origin.host}/missing:1"), ())
    assert "of-mirror" not in str(error.value)


async def test_another_path_on_the_registrys_host_gets_the_pods_login_and_no_ns(store, origin):
    origin.add("cache/app:1", image())
    puller = Puller(store, "x86_64", (), [(origin.host, f"{origin.host}/v2/cache")])
    pulled = await puller.pull(parse(f"{origin.host}/app:1"), POD_LOGINS)
    assert origin.requests[0].path == "/v2/cache/app/manifests/1"
    assert "" not in pulled.keys  # the image stays private


async def test_an_unreadable_login_and_an_invalid_port_are_named(store, origin, mirror, tmp_path):
    mirrors = [(origin.host, "127.0.0.1:${port}"), (origin.host, mirror.host)]
    puller = Puller(store, "x86_64", (), mirrors, tmp_path / "missing.json")
    with pytest.raises(ImageError) as error:
        await puller.pull(parse(f"{origin.host}/app:1"), ())
    assert str(error.value).startswith("mirror 127.0.0.1:${port}: invalid URL: ")
    assert f"required (its login cannot be read: {tmp_path}/missing.json" in str(error.value)


class ForbiddingProxy(Handler):
    def do_CONNECT(self) -> None:
        self.owner.logins.add(self.headers["Proxy-Authorization"])
        self.send_error(403)

    do_GET = do_CONNECT


@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_a_proxys_refusal_names_the_cdn(store, origin, monkeypatch, scheme):
    origin.blob_redirect_url = f"{scheme}://cdn.invalid"
    name = origin.add("app:1", image())
    with HttpServer(ForbiddingProxy) as proxy:
        proxy.logins = set()
        monkeypatch.setenv(f"{scheme.upper()}_PROXY", f"jo:€@127.0.0.1:{proxy.port}")
        monkeypatch.setenv("NO_PROXY", "localhost")
        with pytest.raises(ImageError, match="403 for cdn.invalid:443|cdn.invalid: .*403"):
            await Puller(store, "x86_64").pull(parse(name), POD_LOGINS)
    assert proxy.logins == {"Basic " + base64.b64encode("jo:€".encode()).decode()}
