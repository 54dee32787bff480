"""Pulling valid and corrupt images from a local registry into the image store."""

import asyncio
import json
import os
import signal
import stat
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path
from threading import Event

import pytest

from pybernetes.services.nodeagent.core.images.manifests import ImageError
from pybernetes.services.nodeagent.core.images.pull_credentials import Login
from pybernetes.services.nodeagent.core.images.references import parse
from pybernetes.services.nodeagent.images import registry
from pybernetes.services.nodeagent.images.pull import Puller
from pybernetes.services.nodeagent.images.store import Store, StoredImage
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

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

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
    with ImageRegistry() as running:
        yield running


@pytest.fixture
def store(tmp_path: Path) -> Store:
    made = Store(tmp_path / "images")
    made.open()
    return made


async def pull(store: Store, name: str, *logins: Login) -> StoredImage:
    return await Puller(store, "x86_64").pull(parse(name), logins)


def left(store: Store) -> list[str]:
    """Return the layer and staging directories left in the store."""
    return [str(each) for name in ("layers", "making") for each in (store.path / name).iterdir()]


async def test_a_pulled_image_has_its_layers_ready_to_be_mounted(
    store: Store, registry_: ImageRegistry
) -> None:
    made = image(BASE, HELLO, Cmd=["run"])
    name = registry_.add("team/app:1", {"arm64": image(), "amd64": made})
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


async def test_a_token_that_arrives_in_several_pieces_is_read_whole(
    store: Store, registry_: ImageRegistry
) -> None:
    registry_.logins, registry_.uses_token_auth, registry_.token_padding = {"a:b"}, True, 3 * MIB
    name = registry_.add("app:1", image(Cmd=["run"]))
    assert (await pull(store, name, Login("a", "b"))).configuration.command == ("run",)


async def test_an_index_may_list_another_index(store: Store, registry_: ImageRegistry) -> None:
    def nest() -> None:
        inner = describe(registry_.content[registry_.tags["app:1"]], f"{OCI}.index.v1+json")
        outer = json.dumps({"mediaType": inner["mediaType"], "manifests": [inner]}).encode()
        registry_.tags["app:1"], registry_.content[digest_of(outer)] = digest_of(outer), outer

    name = registry_.add("app:1", {"amd64": image(Cmd=["run"])})
    for _ in range(7):
        nest()
    assert (await pull(store, name)).configuration.command == ("run",)
    nest()
    with pytest.raises(ImageError, match="nested more than 8 deep"):
        await pull(store, name)


async def test_what_is_here_is_not_sent_again(store: Store, registry_: ImageRegistry) -> None:
    name = registry_.add("app:1", image(BASE))
    first = await pull(store, name)
    registry_.requests.clear()
    assert await pull(store, name) == first
    assert [each.method for each in registry_.requests] == ["HEAD"]
    second = await pull(store, registry_.add("app:1", image(BASE, HELLO)))
    assert second.layers[1:] == first.layers
    assert store.remove(first.id)
    assert store.find(second.id) is not None


async def test_whoever_wants_the_same_image_at_the_same_time_shares_the_work(
    tmp_path: Path, store: Store, registry_: ImageRegistry
) -> None:
    name = registry_.add("app:1", image(BASE, HELLO))
    others = [store, Store(store.path), Store(store.path)]
    async with asyncio.TaskGroup() as tasks:
        pulls = [tasks.create_task(pull(each, name)) for each in others]
    assert len({each.result().layers for each in pulls}) == 1
    blobs = [each.path for each in registry_.requests if each.path.endswith(tuple(layers_of(name)))]
    assert len(blobs) == len(set(blobs))


def layers_of(_name: str) -> list[str]:
    return [digest_of(each) for each in image(BASE, HELLO).blobs]


async def test_a_login_is_tried_after_the_other_and_never_told_to_another_host(
    store: Store, registry_: ImageRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = registry_.add("private/app:1", image(BASE))
    registry_.logins = {"ann:secret"}
    wrong, right = Login("ann", "guess"), Login("ann", "secret")
    with ImageRegistry() as elsewhere:
        elsewhere.content, registry_.blob_redirect_url = (
            registry_.content,
            f"http://{elsewhere.host}",
        )
        for sells_tokens in (False, True):
            registry_.uses_token_auth = sells_tokens
            for logins in ((), (wrong,)):
                with pytest.raises(ImageError, match="denies access to private/app"):
                    await pull(store, name, *logins)
            pulled = await pull(store, name, wrong, right)
            assert store.remove(pulled.id)
        assert {each.authorization for each in elsewhere.requests} == {""}
        assert all(each.path.endswith(SIGNED) for each in elsewhere.requests)
        elsewhere.requests.clear()
        elsewhere.logins, elsewhere.uses_token_auth = {"x:y"}, True
        monkeypatch.setattr(registry, "RETRY_S", 0.001)
        with pytest.raises(ImageError, match="denies access"):
            await pull(store, name, right)
        assert {each.authorization for each in elsewhere.requests} == {""}
        elsewhere.logins |= {""}  # allow anonymous access
        assert await pull(store, name, right) == pulled
    assert any(each.authorization == "Bearer a-token" for each in registry_.requests)
    registry_.logins, registry_.blob_redirect_url = {"lasting"}, ""
    assert await pull(store, name, Login("ann", "", "lasting")) == pulled


async def test_a_mirror_is_asked_first_and_passed_over_if_it_has_nothing(
    store: Store, registry_: ImageRegistry
) -> None:
    registry_.add("library/app:1", image(BASE))
    with ImageRegistry() as empty:
        mirrors = [("docker.io", empty.host), ("docker.io", registry_.host)]
        pulled = await Puller(store, "x86_64", (), mirrors).pull(parse("app:1"), ())
    assert store.find("docker.io/library/app:1") == pulled
    assert [each.path for each in empty.requests] == ["/v2/library/app/manifests/1"]


async def test_a_connection_that_breaks_is_taken_up_where_it_broke(
    store: Store, registry_: ImageRegistry, monkeypatch: pytest.MonkeyPatch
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


def damaged() -> Iterator[tuple[str, bytes, str]]:
    """Yield (name, blob, expected error pattern) for layers that must fail to unpack."""
    yield "huge", layer(Entry("huge", size=1 << 60)), "not enough disk space"
    yield "cut", layer(Entry("cut", b"x" * 5000))[:3000], "layer is truncated|unexpected end"
    yield "strange", layer(Entry("x", kind=b"Z", mode=0)), "not supported|damaged"
    yield "no-twin", layer(Entry("a", kind=tarfile.LNKTYPE, link="gone")), "No such file"
    yield "noise", b"\x1f\x8b" + bytes(range(256)), "damaged"
    yield "frames", b"\x28\xb5\x2f\xfd" + bytes(range(256)), "damaged"


@pytest.mark.parametrize(("name", "sent", "why"), list(damaged()))
async def test_a_damaged_layer_says_what_is_wrong_and_leaves_nothing(
    store: Store, registry_: ImageRegistry, name: str, sent: bytes, why: str
) -> None:
    made = image(BASE, sent, packed=(BASE, sent))
    with pytest.raises(ImageError, match=why):
        await pull(store, registry_.add(f"{name}:1", made))
    assert not any(store.images())
    store.sweep()
    assert left(store) == []


async def test_content_that_is_not_what_was_asked_for_is_refused(
    store: Store, registry_: ImageRegistry
) -> None:
    made = image(BASE)
    name = registry_.add("app:1", made)
    blob, config = digest_of(made.blobs[0]), digest_of(made.config)
    right = dict(registry_.content)
    registry_.content[blob] = image(HELLO).blobs[0].ljust(len(made.blobs[0]), b"\0")
    with pytest.raises(ImageError, match=f"{blob} has the wrong digest|damaged|longer than"):
        await pull(store, name)
    registry_.content = {**right, config: b"{}"}
    with pytest.raises(ImageError, match=f"{config} has the wrong digest"):
        await pull(store, name)
    registry_.content = right
    lies = image(HELLO, packed=made.blobs)
    with pytest.raises(ImageError, match="has the wrong digest"):
        await pull(store, registry_.add("app:2", lies))
    with pytest.raises(ImageError, match=f"{registry_.host}/app:3: not found"):
        await pull(store, f"{registry_.host}/app:3")


async def test_nothing_of_a_layer_gets_out_of_its_directory(
    tmp_path: Path, store: Store, registry_: ImageRegistry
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
    assert stat.S_IMODE(store.path.stat().st_mode) == 0o700  # protects devices and setuid files


@pytest.mark.parametrize("how", ["plain", "zstd"])
async def test_layers_come_packed_in_several_ways(
    store: Store, registry_: ImageRegistry, how: str
) -> None:
    sent = BASE
    if how == "zstd":
        half = len(BASE) // 2  # several frames, including skippable ones
        skipped = b"\x50\x2a\x4d\x18\x04\0\0\0note"
        sent = zstd.compress(BASE[:half]) + skipped + zstd.compress(BASE[half:]) + skipped
    pulled = await pull(store, registry_.add("app:1", image(BASE, packed=(sent,))))
    assert (store.layer(pulled.layers[0]) / "bin/su").read_bytes() == b"program"


async def test_an_image_without_layers_has_one_to_mount(
    store: Store, registry_: ImageRegistry
) -> None:
    pulled = await pull(store, registry_.add("none:1", image()))
    assert [list(store.layer(each).iterdir()) for each in pulled.layers] == [[]]


PULL = """
import asyncio, sys
from pathlib import Path
from pybernetes.services.nodeagent.core.images.references import parse
from pybernetes.services.nodeagent.images.pull import Puller
from pybernetes.services.nodeagent.images.store import Store
store = Store(Path(sys.argv[1]))
store.open()
asyncio.run(Puller(store, "x86_64").pull(parse(sys.argv[2]), ()))
"""


async def test_a_pull_that_is_killed_leaves_nothing_that_the_next_one_minds(
    store: Store, registry_: ImageRegistry
) -> None:
    name = registry_.add("app:1", image(BASE, layer(Entry("noise", os.urandom(2 * MIB)))))
    registry_.breaks_after, registry_.resumes = MIB, Event()
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", PULL, store.path, name)
    making = store.path / "making"
    while not any(making.glob("*/noise")):
        assert process.returncode is None
        await asyncio.sleep(0.001)
    process.send_signal(signal.SIGKILL)
    await process.wait()
    registry_.resumes.set()
    pulled = await pull(store, name)
    assert [store.layer(each).exists() for each in pulled.layers] == [True, True]
    assert [each for each in making.iterdir() if not each.name.startswith("removed-")] == []
    Store(store.path).open()
    assert list(making.iterdir()) == []


async def test_images_in_use_stay_and_a_power_cut_takes_what_was_not_on_disk(
    store: Store, registry_: ImageRegistry
) -> None:
    pulled = await pull(store, registry_.add("app:1", image(BASE)))
    used = store.hold(pulled.layers[0])
    assert used is not None
    assert not store.remove(pulled.id)
    store.flush()
    await pull(store, registry_.add("app:2", image(HELLO)))
    os.close(used)
    for path in (store.path / "images").iterdir():
        path.write_text(path.read_text().replace(store._boot, "an earlier one"))
    (store.path / "boot").write_text("an earlier one")
    Store(store.path).open()
    assert [each.image.id for each in store.images()] == [pulled.id]
    assert [Path(each).name for each in left(store)] == [pulled.layers[0]]
    assert store.remove(pulled.id)
    assert left(store) == []


async def test_an_image_that_goes_while_it_is_brought_to_the_disk_does_not_come_back(
    store: Store, registry_: ImageRegistry
) -> None:
    await pull(store, registry_.add("app:1", image(BASE)))
    (file,) = (store.path / "images").iterdir()
    with store.exclusive():
        settling = asyncio.create_task(asyncio.to_thread(store.flush))
        while not waits_for_a_lock():  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        file.unlink()
    await settling
    assert list(store.images()) == []
    assert not file.exists()


def waits_for_a_lock() -> bool:
    found = (line.split() for line in Path("/proc/locks").read_text().splitlines())
    return any(words[1] == "->" and words[5] == str(os.getpid()) for words in found)
