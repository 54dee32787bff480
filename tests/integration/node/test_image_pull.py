"""Pulling valid and corrupt images from a local registry into the image store."""

import asyncio
import gzip
import json
import os
import signal
import stat
import sys
import tarfile
from collections.abc import Iterator
from compression import zstd
from pathlib import Path
from threading import Event

import pytest

from pybernetes.engine.core.logins import Login
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.core.references import parse
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images import registry
from pybernetes.engine.images.pull import Puller
from pybernetes.engine.images.store import StoredImage, UnpackingStore
from tests.support.image_layers import (
    OCI,
    Entry,
    describe,
    digest_of,
    folder,
    image,
    layer,
    link,
)
from tests.support.image_registry import SIGNED, ImageRegistry
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("root")

MIB = 1 << 20
BASE = layer(
    folder("etc"),
    Entry("etc/hidden"),
    folder("tmp", 0o1777),
    folder("full"),
    Entry("full/of-it"),
    Entry("bin/su", b"program", mode=0o4755, owner=7),
)
HELLO = layer(
    Entry("etc/.wh.hidden"),
    Entry("tmp/deep/greeting", b"hello"),
    Entry("new/tree/leaf"),
    Entry("full/.wh..wh..opq"),
    Entry("full/new"),
    Entry("twin", kind=tarfile.LNKTYPE, link="tmp/deep/greeting"),
    Entry("noted", xattrs={"user.colour": "blue", "trusted.overlay.redirect": "/etc"}),
)


@pytest.fixture
def registry_() -> Iterator[ImageRegistry]:
    with ImageRegistry() as server:
        yield server


@pytest.fixture
def store(tmp_path: Path) -> UnpackingStore:
    image_store = UnpackingStore(tmp_path / "images", REAL_OWNERS)
    image_store.open()
    return image_store


async def pull(store: UnpackingStore, name: str, *logins: Login) -> StoredImage:
    return await Puller(store, "x86_64").pull(parse(name), logins)


def leftovers(store: UnpackingStore) -> list[str]:
    """Return the layer and staging directories left in the store."""
    return [
        str(each) for name in ("layers", "making") for each in store.layers.path.glob(f"{name}/*")
    ]


@pytest.mark.quick
async def test_a_pulled_image_has_its_layers_ready_to_be_mounted(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    source_image = image(BASE, HELLO, Cmd=["run"])
    name = registry_.add("team/app:1", {"arm64": image(), "amd64": source_image})
    pulled = await pull(store, name)
    top, base = map(store.layer, pulled.layers)
    su = (base / "bin/su").stat()
    assert (oct(su.st_mode), su.st_uid, su.st_gid, su.st_mtime) == ("0o104755", 7, 7, 1e9)
    modes = [stat.S_IMODE((top / each).stat().st_mode) for each in ("tmp", "new", "new/tree")]
    assert modes == [0o1777, 0o755, 0o755]  # the mode of tmp is inherited from the base layer
    hidden = (top / "etc/hidden").stat()
    assert stat.S_ISCHR(hidden.st_mode)
    assert hidden.st_rdev == 0
    assert os.getxattr(top / "full", "trusted.overlay.opaque") == b"y"
    assert (top / "twin").samefile(top / "tmp/deep/greeting")
    assert os.listxattr(top / "noted") == ["user.colour"]
    assert pulled.configuration.command == ("run",)
    digest = f"{name.removesuffix(':1')}@{registry_.tags['team/app:1']}"
    assert [each.names for each in store.images()] == [(name, digest)]
    assert store.find(digest) == store.find(name) == pulled


async def test_token_response_in_several_chunks_is_read_completely(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    registry_.logins, registry_.uses_token_auth, registry_.token_padding = {"a:b"}, True, 3 * MIB
    name = registry_.add("app:1", image(Cmd=["run"]))
    assert (await pull(store, name, Login("a", "b"))).configuration.command == ("run",)


async def test_a_manifest_that_times_out_is_requested_again(
    store: UnpackingStore, registry_: ImageRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_retried = Event()

    def stall_first_request(_request: object) -> int:
        if len(registry_.requests) == 1:
            has_retried.wait()
        has_retried.set()
        return 0

    monkeypatch.setattr(registry, "READ_TIMEOUT_S", 0.5)
    registry_.error_for = stall_first_request
    name = registry_.add("app:1", image(Cmd=["run"]))
    try:
        assert (await pull(store, name)).configuration.command == ("run",)
    finally:
        has_retried.set()
    assert registry_.requests[0] == registry_.requests[1]


async def test_nested_image_index_is_supported(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    def nest() -> None:
        inner = describe(registry_.content[registry_.tags["app:1"]], f"{OCI}.index.v1+json")
        outer = json.dumps({"mediaType": inner["mediaType"], "manifests": [inner]}).encode()
        registry_.tags["app:1"] = digest_of(outer)
        registry_.content[digest_of(outer)] = outer

    name = registry_.add("app:1", {"amd64": image(Cmd=["run"])})
    for _ in range(7):
        nest()
    assert (await pull(store, name)).configuration.command == ("run",)
    nest()
    with pytest.raises(ImageError, match="nested more than 8 deep"):
        await pull(store, name)


async def test_cached_images_and_layers_are_not_downloaded_again(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    name = registry_.add("app:1", image(BASE))
    first = await pull(store, name)
    registry_.requests.clear()
    assert await pull(store, name) == first
    assert [each.method for each in registry_.requests] == ["HEAD"]
    second = await pull(store, registry_.add("app:1", image(BASE, HELLO)))
    assert second.layers[1:] == first.layers
    assert store.remove(first.id)
    assert store.find(second.id) is not None


@pytest.mark.quick
async def test_a_registry_cannot_point_a_pinned_digest_at_another_cached_image(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    first = await pull(store, registry_.add("app:1", image(BASE)))
    second = await pull(store, registry_.add("app:2", image(HELLO)))
    registry_.tags[f"app:{first.digest}"] = second.digest
    assert (await pull(store, f"{registry_.host}/app@{first.digest}")).id == first.id


async def test_concurrent_pulls_download_each_layer_once(
    tmp_path: Path, store: UnpackingStore, registry_: ImageRegistry
) -> None:
    name = registry_.add("app:1", image(BASE, HELLO))
    stores = [
        store,
        UnpackingStore(store.path, REAL_OWNERS),
        UnpackingStore(store.path, REAL_OWNERS),
    ]
    async with asyncio.TaskGroup() as tasks:
        pulls = [tasks.create_task(pull(each, name)) for each in stores]
    assert len({each.result().layers for each in pulls}) == 1
    blobs = [each.path for each in registry_.requests if each.path.endswith(tuple(layers_of(name)))]
    assert len(blobs) == len(set(blobs))


def layers_of(_name: str) -> list[str]:
    return [digest_of(each) for each in image(BASE, HELLO).blobs]


async def test_credentials_are_tried_in_order_and_not_sent_on_redirects(
    store: UnpackingStore, registry_: ImageRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = registry_.add("private/app:1", image(BASE))
    registry_.logins = {"ann:secret"}
    wrong = Login("ann", "guess")
    right = Login("ann", "secret")
    with ImageRegistry() as blob_host:
        blob_host.content, registry_.blob_redirect_url = (
            registry_.content,
            f"http://{blob_host.host}",
        )
        for token_auth in (False, True):
            registry_.uses_token_auth = token_auth
            for logins in ((), (wrong,)):
                with pytest.raises(ImageError, match="denies access to private/app"):
                    await pull(store, name, *logins)
            pulled = await pull(store, name, wrong, right)
            assert store.remove(pulled.id)
        assert {each.authorization for each in blob_host.requests} == {""}
        assert all(each.path.endswith(SIGNED) for each in blob_host.requests)
        blob_host.requests.clear()
        blob_host.logins = {"x:y"}
        blob_host.uses_token_auth = True
        monkeypatch.setattr(registry, "RETRY_S", 0.001)
        with pytest.raises(ImageError, match="denies access"):
            await pull(store, name, right)
        assert {each.authorization for each in blob_host.requests} == {""}
        blob_host.logins |= {""}  # allow anonymous access
        assert await pull(store, name, right) == pulled
    assert any(each.authorization == "Bearer a-token" for each in registry_.requests)
    registry_.logins = {"lasting"}
    registry_.blob_redirect_url = ""
    assert await pull(store, name, Login("ann", "", "lasting")) == pulled


async def test_mirrors_are_tried_first_and_skipped_if_they_lack_the_image(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    registry_.add("library/app:1", image(BASE))
    with ImageRegistry() as empty:
        mirrors = [("docker.io", empty.host), ("docker.io", registry_.host)]
        pulled = await Puller(store, "x86_64", (), mirrors).pull(parse("app:1"), ())
    assert store.find("docker.io/library/app:1") == pulled
    assert [each.path for each in empty.requests] == ["/v2/library/app/manifests/1?ns=docker.io"]


@pytest.mark.invariant
async def test_interrupted_download_is_resumed(
    store: UnpackingStore, registry_: ImageRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registry, "RETRY_S", 0.001)
    noise = os.urandom(3 * MIB)
    name = registry_.add("app:1", image(layer(Entry("noise", noise))))
    registry_.breaks_after = MIB
    pulled = await pull(store, name)
    assert (store.layer(pulled.layers[0]) / "noise").read_bytes() == noise
    monkeypatch.setattr(registry, "TRIES", 1)
    with pytest.raises(ImageError, match="was truncated after"):
        await pull(store, registry_.add("app:2", image(layer(Entry("noise", noise[::-1])))))


def corrupt_layers() -> Iterator[tuple[str, bytes, str]]:
    """Yield (name, blob, expected error pattern) for layers that must fail to unpack."""
    yield "huge", layer(Entry("huge", size=1 << 60)), "not enough disk space"
    yield "cut", layer(Entry("cut", b"x" * 5000))[:3000], "layer is truncated|unexpected end"
    two = layer(Entry("one", b"x"), Entry("two"))
    yield "cut-content", layer(Entry("cut", b"xx"))[:513], "layer is truncated"
    yield "cut-whiteout", layer(Entry(".wh.cut", b"xx"))[:513], "layer is truncated"
    yield "cut-first-header", two[:300], "truncated"
    yield "cut-header", two[:1300], "layer is truncated"
    yield "bad-header", two[:1024] + b"x" * 512, "invalid tar header"
    yield "cut-gzip", gzip.compress(two, mtime=0)[:-4], "damaged"
    yield "strange", layer(Entry("x", kind=b"Z", mode=0)), "not supported|damaged"
    yield "no-twin", layer(Entry("a", kind=tarfile.LNKTYPE, link="gone")), "No such file"
    yield "noise", b"\x1f\x8b" + bytes(range(256)), "damaged"
    yield "frames", b"\x28\xb5\x2f\xfd" + bytes(range(256)), "damaged"


@pytest.mark.invariant
@pytest.mark.parametrize(("name", "sent", "message"), list(corrupt_layers()))
async def test_corrupt_layer_is_reported_and_leaves_no_files(
    store: UnpackingStore, registry_: ImageRegistry, name: str, sent: bytes, message: str
) -> None:
    source_image = image(BASE, sent, packed=(BASE, sent))
    with pytest.raises(ImageError, match=message):
        await pull(store, registry_.add(f"{name}:1", source_image))
    assert not any(store.images())
    store.layers.sweep(keep_bytes=0)
    assert leftovers(store) == []


async def test_content_with_the_wrong_digest_is_rejected(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    source_image = image(BASE)
    name = registry_.add("app:1", source_image)
    blob = digest_of(source_image.blobs[0])
    config = digest_of(source_image.config)
    original = dict(registry_.content)
    registry_.content[blob] = image(HELLO).blobs[0].ljust(len(source_image.blobs[0]), b"\0")
    with pytest.raises(ImageError, match=f"{blob} has the wrong digest|damaged|longer than"):
        await pull(store, name)
    registry_.content = {**original, config: b"{}"}
    with pytest.raises(ImageError, match=f"{config} has the wrong digest"):
        await pull(store, name)
    registry_.content = original
    mismatched = image(HELLO, packed=source_image.blobs)
    with pytest.raises(ImageError, match="has the wrong digest"):
        await pull(store, registry_.add("app:2", mismatched))
    with pytest.raises(ImageError, match=f"{registry_.host}/app:3: not found"):
        await pull(store, f"{registry_.host}/app:3")


async def test_layer_entries_cannot_escape_the_layer_directory(
    tmp_path: Path, store: UnpackingStore, registry_: ImageRegistry
) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "victim").write_text("mine")
    (outside / "victim").chmod(0o600)
    up = "../" * 20
    evil = layer(
        Entry(f"{up}{outside}/made", b"x"),
        Entry(f"{outside}/made-too", b"x"),
        link("way", str(outside)),
        folder(str(outside).lstrip("/")),
        Entry("way/through", b"x"),
        Entry("way/victim", b"x", mode=0o777),
        Entry("twin", kind=tarfile.LNKTYPE, link="way/victim"),
        Entry("dev/sda", kind=tarfile.BLKTYPE, device=(8, 0)),
    )
    pulled = await pull(store, registry_.add("evil:1", image(evil)))
    assert [each.name for each in outside.iterdir()] == ["victim"]
    assert (outside / "victim").read_text() == "mine"
    assert stat.S_IMODE((outside / "victim").stat().st_mode) == 0o600
    inside = store.layer(pulled.layers[0]) / str(outside).lstrip("/")
    assert {each.name for each in inside.iterdir()} == {"made", "made-too", "through", "victim"}
    assert stat.S_IMODE(store.layers.path.stat().st_mode) == 0o700  # it has setuid files


@pytest.mark.parametrize("how", ["plain", "zstd"])
async def test_uncompressed_and_zstd_layers_are_unpacked(
    store: UnpackingStore, registry_: ImageRegistry, how: str
) -> None:
    sent = BASE
    if how == "zstd":
        half = len(BASE) // 2  # several frames, including skippable ones
        skipped = b"\x50\x2a\x4d\x18\x04\0\0\0note"
        sent = zstd.compress(BASE[:half]) + skipped + zstd.compress(BASE[half:]) + skipped
    pulled = await pull(store, registry_.add("app:1", image(BASE, packed=(sent,))))
    assert (store.layer(pulled.layers[0]) / "bin/su").read_bytes() == b"program"


async def test_layers_may_be_empty_or_lack_their_final_padding(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    whole = layer(Entry("a", b"x"))
    tars = [b"", *(whole[:size] for size in (513, 700, 1024, 1536)), b""]
    packed = (b"", *map(gzip.compress, tars[1:]))
    pulled = await pull(store, registry_.add("app:1", image(*tars, packed=packed)))
    files = [[file.read_bytes() for file in store.layer(each).iterdir()] for each in pulled.layers]
    assert files == [[], *[[b"x"]] * 4, []]


async def test_no_request_is_sent_with_a_limited_login_before_retry_after(
    store: UnpackingStore, registry_: ImageRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registry, "RETRY_S", 0.001)
    one, other = (parse(registry_.add(f"{each}:1", image())) for each in ("one", "other"))
    registry_.logins = {"ann:secret"}
    registry_.rate_limited = lambda each: not each.authorization
    puller = Puller(store, "x86_64")
    for registry_.retry_after, wait in (("", ""), ("600", ", retry after 600 s")):
        with pytest.raises(ImageError, match=rf"\(429 Too Many Requests{wait}\): pull quota"):
            await puller.pull(one, ())
    with pytest.raises(ImageError, match="retry after 600 s"):
        await puller.pull(other, ())
    assert len(registry_.requests) == registry.TRIES + 1
    registry_.rate_limited = lambda _: False
    assert await puller.pull(other, [Login("ann", "secret")]) == store.find(str(other))


async def test_download_continues_after_a_short_rate_limit_and_fails_on_a_long_one(
    store: UnpackingStore, registry_: ImageRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registry, "RETRY_S", 0.001)
    name = registry_.add("app:1", image(BASE))
    blob = digest_of(image(BASE).blobs[0])
    limits = [True, True, False]
    registry_.rate_limited = lambda each: each.path.endswith(blob) and limits.pop(0)
    registry_.retry_after = "600"
    with pytest.raises(ImageError, match="429 Too Many Requests, retry after 600 s"):
        await pull(store, name)
    assert limits == [True, False]
    registry_.retry_after = "0"
    assert await pull(store, name) == store.find(name)
    assert limits == []


async def test_image_without_layers_gets_an_empty_layer(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    pulled = await pull(store, registry_.add("none:1", image()))
    assert [list(store.layer(each).iterdir()) for each in pulled.layers] == [[]]


PULL = """
import asyncio, sys
from pathlib import Path
from pybernetes.engine.core.references import parse
from pybernetes.engine.images.pull import Puller
from pybernetes.engine.images.store import UnpackingStore
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
store = UnpackingStore(Path(sys.argv[1]), REAL_OWNERS)
store.open()
asyncio.run(Puller(store, "x86_64").pull(parse(sys.argv[2]), ()))
"""


@pytest.mark.invariant
async def test_killed_pull_does_not_affect_the_next_pull(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    name = registry_.add("app:1", image(BASE, layer(Entry("noise", os.urandom(2 * MIB)))))
    registry_.breaks_after, registry_.resumes = MIB, Event()
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", PULL, store.path, name)
    staging = store.layers.path / "making"
    while not any(staging.glob("*/noise")):
        assert process.returncode is None
        await asyncio.sleep(0.001)
    process.send_signal(signal.SIGKILL)
    await process.wait()
    registry_.resumes.set()
    pulled = await pull(store, name)
    assert [store.layer(each).exists() for each in pulled.layers] == [True, True]
    assert [each for each in staging.iterdir() if not each.name.startswith("removed-")] == []
    store.tidy()
    assert list(staging.iterdir()) == []


@pytest.mark.invariant
async def test_images_in_use_are_kept_and_unsynced_ones_dropped_on_reboot(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    pulled = await pull(store, registry_.add("app:1", image(BASE)))
    lock_fd = store.lock_layer(pulled.layers[0])
    assert lock_fd is not None
    assert not store.remove(pulled.id)
    store.flush()
    await pull(store, registry_.add("app:2", image(HELLO)))
    os.close(lock_fd)
    (store.layers.path / "boot").write_text("an earlier one")
    UnpackingStore(store.path, REAL_OWNERS).open()
    store.tidy()
    assert [each.image.id for each in store.images()] == [pulled.id]
    assert [Path(each).name for each in leftovers(store)] == [pulled.layers[0]]
    assert store.remove(pulled.id)
    assert leftovers(store) == []


@pytest.mark.invariant
async def test_layer_replaced_during_a_flush_does_not_count_as_flushed(
    store: UnpackingStore, registry_: ImageRegistry
) -> None:
    pulled = await pull(store, registry_.add("app:1", image(BASE)))
    with store.layers.exclusive():
        flush = asyncio.create_task(asyncio.to_thread(store.flush))
        await eventually(waits_for_a_lock)
        store.layer(pulled.layers[0]).rename(store.path / "old")
        store.layer(pulled.layers[0]).mkdir()
    await flush
    (store.layers.path / "boot").write_text("an earlier one")
    store.open()
    assert list(store.images()) == []


def waits_for_a_lock() -> bool:
    locks = (line.split() for line in Path("/proc/locks").read_text().splitlines())
    return any(fields[1] == "->" and fields[5] == str(os.getpid()) for fields in locks)
