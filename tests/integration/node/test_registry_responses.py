"""Pulls cope with the responses that containerd copes with."""

from collections import Counter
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
from tests.support.image_layers import image
from tests.support.image_registry import ImageRegistry, ReceivedRequest

LOGINS = [Login("ann", "secret")]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[ImageRegistry]:
    monkeypatch.setattr(registry, "RETRY_S", 0.001)
    with ImageRegistry() as server:
        yield server


@pytest.fixture
def store(tmp_path: Path) -> UnpackingStore:
    store = UnpackingStore(tmp_path, REAL_OWNERS)
    store.open()
    return store


@pytest.mark.parametrize("status", [408, 429, 500, 503])
async def test_every_request_is_retried_after_a_temporary_error(store, server, status):
    seen: Counter[ReceivedRequest] = Counter()

    def only_once(request: ReceivedRequest) -> int:
        seen[request] += 1
        return status if seen[request] == 1 else 0

    server.logins = {"ann:secret"}
    server.uses_token_auth = True
    server.error_for = only_once
    name = parse(server.add("app:1", image()))
    puller = Puller(store, "x86_64")
    assert await puller.pull(name, LOGINS) == await puller.pull(name, LOGINS)
    assert server.requests[-1].method == "HEAD"


async def test_a_broken_mirror_is_skipped_and_a_broken_registry_is_given_up(store, server):
    with ImageRegistry() as mirror:
        server.error_for = mirror.error_for = lambda _: 503
        puller = Puller(store, "x86_64", (), [(server.host, mirror.host)])
        with pytest.raises(ImageError, match="503: out of order"):
            await puller.pull(parse(f"{server.host}/app:1"), ())
    assert (len(mirror.requests), len(server.requests)) == (1, registry.TRIES)


async def test_get_replaces_a_refused_head_and_checks_the_login(store, server):
    server.logins, server.error_for = {"ann:secret"}, lambda each: 405 * (each.method == "HEAD")
    name = parse(server.add("app:1", image()))
    puller = Puller(store, "x86_64")
    pulled = await puller.pull(name, LOGINS)
    assert await puller.pull(name, LOGINS) == pulled
    with pytest.raises(ImageError, match="denies access"):
        await puller.pull(parse(f"{name.name}@{pulled.digest}"), ())


async def test_the_error_for_a_redirected_manifest_keeps_its_message(store, server):
    with ImageRegistry() as backend:
        server.redirects_manifests = True
        server.blob_redirect_url = f"http://{backend.host}"
        with pytest.raises(ImageError, match="not found at .*: manifest unknown"):
            await Puller(store, "x86_64").pull(parse(f"{server.host}/misspelt:1"), ())
    assert len(backend.requests) == 1
