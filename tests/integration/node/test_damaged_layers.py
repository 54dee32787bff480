"""A layer whose files have changed is never reused, and layers of version 0.3.0 stay usable."""

import asyncio
import os
import shutil
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from pybernetes.cluster import subordinate_data
from pybernetes.engine.host import volume_owners
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images.load import load
from pybernetes.engine.images.store import UnpackingStore
from pybernetes.engine.shim.traced.layers import assemble
from pybernetes.linux import mounting
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.runtime.process import images
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, StartError
from pybernetes.services.nodeagent.volumes import layers as overlays
from tests.support.image_layers import Entry, archive, folder, image, layer
from tests.support.image_registry import ImageRegistry
from tests.support.local_cluster import run
from tests.support.rootless_user import FIRST_ID, ID_COUNT, rootless_user
from tests.support.unprivileged import IMITATED
from tests.support.waiting import eventually

from .test_image_pull import pull

pytestmark = [pytest.mark.invariant, pytest.mark.needs("root")]

NAME = "docker.io/library/app:1"
MAIN = ContainerConfig(name="main", attempt=0, image="app:1", pull_policy="Never")
BASE = layer(folder("etc"), Entry("etc/old", b"old"), folder("db", owner=7), Entry("db/a", b"data"))
TOP = layer(folder("etc"), Entry("etc/.wh..wh..opq"), Entry("etc/new", b"new"))
FILES = {"db/a": b"data", "etc/new": b"new"}
LOAD = "import sys, pathlib, {0} as m; m.load(*map(pathlib.Path, sys.argv[1:]), '')"


def loaded(directory: Path, *, is_traced: bool = False) -> UnpackingStore:
    (file := directory.with_suffix(".tar")).write_bytes(archive("app:1", BASE, TOP))
    if is_traced:
        run(*IMITATED, sys.executable, "-c", LOAD.format(load.__module__), directory, file)
    else:
        load(directory, file, "")
    return UnpackingStore(directory, REAL_OWNERS)


def layers_of(store: UnpackingStore, name: str = NAME) -> list[Path]:
    found = store.find(name)
    assert found is not None
    return [store.layer(each) for each in found.layers]


def files_in(root: Path) -> dict[str, bytes]:
    return {str(x.relative_to(root)): x.read_bytes() for x in root.rglob("*") if x.is_file()}


def in_overlay(layers: list[Path], target: Path) -> dict[str, bytes]:
    try:
        return files_in(overlays.mount(layers, target, REAL_OWNERS))
    finally:
        mounting.unmount_below(target)


def as_of_0_3_0(store: UnpackingStore, unknown_xattr: str = "") -> None:
    """Give a store the names, and the lack of seals, of that release."""
    (record,) = store.path.glob("images/*.json")
    for path in layers_of(store):
        old = f"0{path.name[1:]}"
        if unknown_xattr in os.listxattr(path / "etc"):
            os.removexattr(path / "etc", unknown_xattr)
        for parent in (path.parent, store.layers.path / "flushed"):
            (parent / path.name).rename(parent / old)
        record.write_text(record.read_text().replace(path.name, old))
    for each in store.layers.path.glob("seals/*"):
        each.unlink()


async def started(
    store: UnpackingStore, events: dict[str, str], node: images.LocalImages | None = None
):
    """Return the layers on which a container would start."""
    node = node or images.LocalImages(Config(image_dir=store.path), REAL_OWNERS)
    with ExitStack() as locks:
        return [*(await node.root_of(MAIN, locks, events.__setitem__)).layers]


def remove_all_but(base: Path) -> None:
    """As an ordinary user's `rm -rf` does, which cannot delete the files of subordinate IDs."""
    for each in [*base.parents[1].iterdir(), *base.parent.iterdir(), base / "etc"]:
        if each not in (base, base.parent):
            shutil.rmtree(each) if each.is_dir() else each.unlink()


DAMAGE: dict[str, Callable[[Path], object]] = {
    "deleted": lambda base: (base / "db/a").unlink(),
    "truncated": lambda base: os.truncate(base / "db/a", 2),
    "rewritten": lambda base: (base / "db/a").write_bytes(b"DATA"),
    "added": lambda base: (base / "db/b").touch(),
    "emptied": lambda base: [shutil.rmtree(each) for each in base.iterdir()],
    "unsealed": lambda base: [(base / "db/a").unlink(), shutil.rmtree(base.parents[1] / "seals")],
    "no staging": lambda base: [(base / "db/a").unlink(), (base.parents[1] / "making").rmdir()],
    "half-deleted store": remove_all_but,
}


@pytest.mark.core
@pytest.mark.parametrize("is_old", [False, True])
@pytest.mark.parametrize("damage", DAMAGE)
def test_load_repairs_a_damaged_layer_that_is_in_use(
    tmp_path: Path, damage: str, is_old: bool
) -> None:
    store = loaded(tmp_path / "one")
    with ExitStack() as locks:
        for each in layers_of(store):
            locks.callback(os.close, store.lock_layer(each.name))
        if is_old:
            as_of_0_3_0(store)
        DAMAGE[damage](layers_of(store)[-1])
        for name in ("one", "two"):
            assert in_overlay(layers_of(loaded(tmp_path / name)), tmp_path / "root") == FILES
    store.tidy()
    assert list(store.layers.path.glob("making/*")) == []


@pytest.mark.parametrize("damage", DAMAGE)
async def test_no_container_starts_on_a_damaged_layer(tmp_path: Path, damage: str) -> None:
    store = await asyncio.to_thread(loaded, tmp_path / "one")
    events = {}
    DAMAGE[damage]((await started(store, events))[-1])
    with pytest.raises(StartError, match="is not present"):
        await started(store, events)
    assert ("ImageDamaged" in events) == (damage != "half-deleted store")


@pytest.mark.parametrize("is_traced", [False, True])
def test_a_layer_that_has_lost_its_xattrs_is_unpacked_again(
    tmp_path: Path, is_traced: bool
) -> None:
    opaque = layers_of(loaded(tmp_path / "one", is_traced=is_traced))[0] / "etc"
    for name in os.listxattr(opaque):
        os.removexattr(opaque, name)
    assemble([*map(str, layers_of(loaded(tmp_path / "two", is_traced=is_traced)))], str(tmp_path))
    assert files_in(tmp_path / "root") == FILES


async def test_a_large_image_is_checked_after_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(images, "CHECK_AT_START_FILES_MAX", 1)
    monkeypatch.setattr(images, "CHECK_DELAY_S", 0)
    store = await asyncio.to_thread(loaded, tmp_path / "one")
    DAMAGE["deleted"](layers_of(store)[-1])
    with suppress(StartError):  # the check may be quicker than the locks
        await started(store, {})
    await eventually(lambda: store.find(NAME), None)


async def test_a_pull_repairs_the_damaged_layer_only(tmp_path: Path) -> None:
    store = UnpackingStore(tmp_path / "one", REAL_OWNERS)
    store.open()
    with ImageRegistry() as registry:
        name = registry.add("app:1", image(BASE, TOP))
        top, base = map(store.layer, (await pull(store, name)).layers)
        inode = top.stat().st_ino
        DAMAGE["truncated"](base)
        await pull(store, name)
    assert (in_overlay([top, base], tmp_path / "root"), top.stat().st_ino) == (FILES, inode)


@pytest.mark.core
@pytest.mark.parametrize("is_traced", [False, True])
async def test_layers_of_0_3_0_are_kept_for_both_runtimes_and_then_protected(
    tmp_path: Path, is_traced: bool
) -> None:
    store = await asyncio.to_thread(loaded, tmp_path / "one", is_traced=is_traced)
    as_of_0_3_0(store, "trusted.overlay.opaque" if is_traced else "user.overlay.opaque")
    layers = await started(store, {})
    assert in_overlay(layers, tmp_path / "overlay") == FILES
    assemble([*map(str, layers)], str(tmp_path))
    assert (files_in(tmp_path / "root"), await started(store, {})) == (FILES, layers)
    DAMAGE["deleted"](layers[-1])
    assert store.find_intact(NAME) is None


def test_a_privileged_cluster_does_not_reuse_the_layers_of_a_traced_one(tmp_path: Path) -> None:
    loaded(tmp_path / "traced", is_traced=True)
    layers = layers_of(loaded(tmp_path / "privileged"))
    assert in_overlay(layers, tmp_path / "overlay") == FILES
    assert (layers[-1] / "db").stat().st_uid == 7


def test_lost_subordinate_ids_are_reported_and_a_purge_can_be_repeated() -> None:
    with rootless_user() as user:
        user.up("--runtime=process")
        volume = user.spec.data_dir / "nodes/node-1/local-volumes/pv"
        run(*user.prefix, "mkdir", "-p", volume / "db")
        (volume / "db/file").touch()
        os.chown(volume / "db", FIRST_ID + 7, FIRST_ID + 7)
        os.setxattr(volume, volume_owners.ATTRIBUTE, b"")
        assert "subordinate IDs" not in user.up()
        user.run("down")
        user.set_subordinate_ids(0)
        assert subordinate_data.SAME_RANGE in user.up()
        with pytest.raises(AssertionError, match=subordinate_data.SAME_RANGE):
            user.run("down", "--purge")
        user.set_subordinate_ids(ID_COUNT)
