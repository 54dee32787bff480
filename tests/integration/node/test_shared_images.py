"""A user's clusters share layers but not names, and images are freed when nothing needs them."""

import asyncio
import os
import shutil
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from pybernetes.cli.main import main
from pybernetes.cluster.spec import ClusterSpec, save
from pybernetes.component.clock import FakeClock, SystemClock
from pybernetes.engine.core.logins import Login
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images import load, location
from pybernetes.engine.images.store import UnpackingStore
from pybernetes.services.nodeagent.core.node.settings import Settings
from pybernetes.services.nodeagent.node.image_gc import ImageGarbageCollector
from pybernetes.services.nodeagent.runtime.process.runtime import ProcessRuntime
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, SandboxConfig
from tests.support import one_node
from tests.support.image_layers import Entry, archive, busybox, digest_of, folder, image, layer
from tests.support.image_registry import ImageRegistry
from tests.support.rootless_user import NOBODY, rootless_user
from tests.support.small_disk import small_disk
from tests.support.waiting import eventually

from .test_image_pull import pull

pytestmark = [pytest.mark.invariant, pytest.mark.needs("root", "busybox")]

MB = 10**6
SANDBOX = SandboxConfig(uid="uid", name="pod", namespace="ns", hostname="pod", ip="127.203.1.2")
MAIN = ContainerConfig(name="main", attempt=0, image="app:1")


@pytest.fixture(autouse=True)
def no_default_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYBERNETES_DATA_DIR", str(tmp_path / "clusters"))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


def named(name: str) -> bytes:
    return layer(Entry(name, bytes(MB)))


def write(path: Path, name: str, *layers: bytes) -> Path:
    path.write_bytes(archive(name, *layers, Cmd=["/bin/sleep", "900"]))
    return path


def contents(directory: Path | None = None) -> list[str]:
    """Return the top-level files of all layers."""
    directory = directory or location.configured()
    assert directory is not None
    return sorted(each.name for each in directory.glob("layers/*/*"))


def opened(path: Path) -> UnpackingStore:
    store = UnpackingStore(path, REAL_OWNERS)
    store.open()
    return store


class Cluster:
    """A stopped cluster, used through the command line."""

    def __init__(self, path: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.path = path
        self._capsys = capsys
        save(ClusterSpec(path, runtime="process"))

    def run(self, *words: str | Path, code: int = 0) -> str:
        assert main([*map(str, words), f"--data-dir={self.path}"]) == code
        return "".join(self._capsys.readouterr())

    def load(self, name: str, *layers: str) -> None:
        self.run("load", write(self.path.with_suffix(".tar"), name, *map(named, layers)))

    def names(self) -> list[str]:
        return [
            line.split()[0].rpartition("/")[2] for line in self.run("images").splitlines()[1:-1]
        ]


def test_layers_are_shared_outlive_their_clusters_and_are_freed_on_request(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    one = Cluster(tmp_path / "one", capsys)
    two = Cluster(tmp_path / "two", capsys)
    one.load("app:1", "base", "first")
    two.load("other:1", "base", "first")
    assert (one.names(), two.names(), contents()) == (["app:1"], ["other:1"], ["base", "first"])
    one.load("app:1", "base", "second")
    one.load("app:1", "base", "third")
    assert (one.names(), contents()) == (["app:1"], ["base", "first", "third"])
    assert "other:1 is not an image of" in one.run("images", "remove", "app:1", "other:1", code=1)
    assert one.run("images", "prune") == "Freed 0.0 MB\n"
    two.run("down", "--purge")
    summary = f"3.0 MB in {location.configured()}: 2.0 MB for this cluster, 1.0 MB for no cluster"
    assert one.run("images").splitlines()[-1] == f"{summary}, 0.0 MB more for the build cache"
    one.load("app:2", "base", "third")
    assert one.run("images", "remove", "app:2").endswith("app:2; the image has another name\n")
    one.run("images", "remove", one.run("images").splitlines()[1].split()[1])
    assert (one.names(), contents()) == ([], ["first"])
    one.load("app:1", "again")
    assert one.run("images", "prune", "--all") == "Freed 2.0 MB\n"
    one.load("app:1", "last")
    shutil.rmtree(one.path)
    assert (main(["images", "prune"]), contents()) == (0, [])


def test_a_moved_cluster_keeps_its_loaded_images_until_it_is_known_to_be_gone(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def prune(*flags: str) -> list[str]:
        assert main(["images", "prune", *flags]) == 0
        return contents()

    moved = Cluster(tmp_path / "old", capsys)
    moved.load("app:1", "before")
    moved.run("down")
    moved.load("app:2", "after")
    # This is a move to another disk, and a new cluster takes the old place.
    moved.path = shutil.copytree(moved.path, tmp_path / "new", symlinks=True)
    shutil.rmtree(tmp_path / "old")
    successor = Cluster(tmp_path / "old", capsys)
    successor.load("other:1", "other")
    successor.run("down")
    assert prune() == ["after", "before", "other"]
    assert f"  {tmp_path}/old\n" in capsys.readouterr().out
    assert moved.names() == ["app:1", "app:2"]
    assert prune("--moved") == ["after", "before", "other"]
    moved.run("down", "--purge")
    shutil.rmtree(successor.path)
    assert (prune(), prune("--moved")) == (["other"], [])


def test_a_deleted_store_costs_only_another_load(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (cluster := Cluster(tmp_path / "one", capsys)).load("app:1", "base")
    shutil.rmtree(UnpackingStore(cluster.path / "images", REAL_OWNERS).layers.path)
    assert cluster.names() == []
    cluster.load("app:1", "base")
    assert (cluster.names(), contents()) == (["app:1"], ["base"])


def test_the_least_recently_used_layers_of_no_cluster_go_first(tmp_path: Path) -> None:
    for name in ("old", "new", "reused", "kept"):
        load.load(tmp_path / name, write(tmp_path / "a.tar", "app:1", named(name)), "")
    for age_s, name in enumerate(("new", "old", "reused", "kept")):
        (entry,) = UnpackingStore(tmp_path / name, REAL_OWNERS).images()
        store = opened(tmp_path / name)
        os.utime(store.layers.path / "flushed" / entry.image.layers[0], (0, 100 - age_s))
    load.load(tmp_path / "later", write(tmp_path / "a.tar", "app:1", named("reused")), "")
    for name in ("old", "new", "reused", "later"):
        shutil.rmtree(tmp_path / name)
    store.layers.sweep(keep_bytes=int(2.5 * MB))
    assert contents() == ["kept", "new", "reused"]


async def test_a_second_cluster_needs_the_credentials_but_no_layer(
    tmp_path: Path, registry: ImageRegistry
) -> None:
    source = image(named("secret"))
    login = Login("ann", "secret")
    name = registry.add("app:1", source)
    registry.logins = {"ann:secret"}
    pulled = await pull(opened(tmp_path / "one"), name, login)
    second = opened(tmp_path / "two")
    pinned = f"{registry.host}/app@{pulled.digest}"
    assert [second.find(each) for each in (name, pinned, pulled.id)] == [None] * 3
    for each in (name, pinned):
        with pytest.raises(ImageError, match="denies access"):
            await pull(second, each)
    registry.requests.clear()
    assert await pull(second, name, login) == pulled
    assert not any(each.path.endswith(digest_of(source.blobs[0])) for each in registry.requests)


async def test_a_moved_tag_frees_a_pulled_image_unless_it_was_pulled_by_digest(
    tmp_path: Path, registry: ImageRegistry
) -> None:
    store = opened(tmp_path / "one")
    first = await pull(store, registry.add("app:1", image(named("pinned"))))
    await pull(store, f"{registry.host}/app@{first.digest}")
    for build in ("pinned", "replaced", "current"):
        await pull(store, registry.add("app:1", image(named(build))))
    store.tidy()
    assert contents() == ["current", "pinned"]


async def test_a_node_frees_a_replaced_image_with_its_container_and_keeps_a_loaded_one(
    tmp_path: Path, registry: ImageRegistry
) -> None:
    config = replace(one_node.config(tmp_path, "127.203", "process"), images="always")

    async def load_into(directory: Path, build: str) -> None:
        path = write(tmp_path / "a.tar", "app:1", busybox(), named(build))
        await asyncio.to_thread(load.load, directory, path, "")

    runtime = ProcessRuntime(config, SystemClock())
    own = config.data_dir / "images"
    await runtime.start(lambda _uid: None)
    await runtime.create_sandbox(SANDBOX)
    try:
        await load_into(own, "first")
        await runtime.start_container("uid", MAIN)
        await load_into(own, "second")
        assert contents() == ["bin", "first", "second"]
        await runtime.stop_container("uid", "main", 0)
        await eventually(contents, ["bin", "second"])
        await pull(opened(own), registry.add("pulled:1", image(named("pulled"))))
        for name in ("stopped", "purged"):
            await load_into(tmp_path / name, name)
        shutil.rmtree(tmp_path / "purged")
        collector = ImageGarbageCollector(config, Settings(), runtime, clock := FakeClock())
        await collector.remove_unused()
        clock.advance(timedelta(hours=1).total_seconds())
        await collector.remove_unused()
        assert contents() == ["bin", "second", "stopped"]
    finally:
        await runtime.remove_sandbox("uid")
        await runtime.close()


async def test_an_image_volume_keeps_its_replaced_image_across_a_restart(tmp_path: Path) -> None:
    config = replace(one_node.config(tmp_path, "127.203", "process"), images="always")
    own = config.data_dir / "images"
    volume = ContainerConfig(name="v", attempt=0, image="data:1")

    async def replace_image(build: str) -> None:
        path = write(tmp_path / "a.tar", "data:1", named(build))
        await asyncio.to_thread(load.load, own, path, "")

    await replace_image("first")
    await asyncio.to_thread(load.load, own, write(tmp_path / "a.tar", "app:1", busybox()), "")
    await (runtime := ProcessRuntime(config, SystemClock())).start(lambda _uid: None)
    await runtime.image_layers("uid", volume)
    await runtime.create_sandbox(SANDBOX)
    await runtime.start_container("uid", MAIN)
    await runtime.close()
    await replace_image("second")
    await (runtime := ProcessRuntime(config, SystemClock())).start(lambda _uid: None)
    await runtime.stop_container("uid", "main", 0)
    await replace_image("third")
    kept = contents()
    await runtime.remove_sandbox("uid")
    await runtime.close()
    assert kept == ["bin", "first", "third"]
    await eventually(contents, ["bin", "third"])


def test_a_user_prunes_the_files_of_subordinate_ids_without_a_cluster() -> None:
    with rootless_user() as user:
        user.up("--runtime=process")
        user.load(
            archive("app:1", layer(folder("own", 0o700, 7), Entry("own/a", bytes(MB), owner=7)))
        )
        user.run("down", "--purge")
        directory = user.home / ".local/share/pybernetes/images"
        (own,) = directory.glob("layers/*/own")
        assert own.stat().st_uid not in (0, NOBODY)
        assert user.run("images", "prune") == "Freed 1.0 MB\n"
        assert list(directory.glob("*/*")) == []


def test_a_small_home_on_another_file_system_is_not_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv(location.VARIABLE)
    with small_disk(tmp_path / "home") as home:
        monkeypatch.setenv("XDG_DATA_HOME", str(home))
        chosen = [opened(each / "own").layers.path for each in (tmp_path, home)]
    assert chosen == [tmp_path / "own", home / "pybernetes" / "images"]


@pytest.mark.parametrize("home", ["missing", "of-another-user", "private"])
def test_without_a_usable_home_a_cluster_keeps_its_layers_to_itself(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, home: str
) -> None:
    for name in ("of-another-user", "private"):
        (tmp_path / name).mkdir()
    os.chown(tmp_path / "of-another-user", NOBODY, NOBODY)
    monkeypatch.setenv("HOME", str(tmp_path / home))
    monkeypatch.delenv("XDG_DATA_HOME", raising=False)
    monkeypatch.setenv(location.VARIABLE, location.PRIVATE if home == location.PRIVATE else "")
    for build in ("first", "second"):
        load.load(tmp_path / "own", write(tmp_path / "a.tar", "app:1", named(build)), "")
        monkeypatch.setenv(location.VARIABLE, str(tmp_path / home))  # too late for this cluster
    assert (contents(tmp_path / "own"), list(tmp_path.glob(f"{home}/*"))) == (["second"], [])


def test_an_unusable_store_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster = Cluster(tmp_path / "one", capsys)
    (planted := tmp_path / "store" / "0").mkdir(parents=True)
    os.chown(planted, NOBODY, NOBODY)
    for value, cause in (("none", "an absolute path"), (planted.parent, "belongs to another user")):
        monkeypatch.setenv(location.VARIABLE, str(value))
        assert cause in cluster.run("images", code=1)
