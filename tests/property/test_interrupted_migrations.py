"""A migration that is killed after any of its changes, and run again, gives the same result."""

import json
import os
import signal
import stat
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from pybernetes.cluster import migrations
from pybernetes.cluster.spec import load
from pybernetes.engine.images import layer_store
from pybernetes.engine.images import migrations as image_migrations
from pybernetes.engine.images.layer_store import LayerStore
from pybernetes.linux import files as linux_files
from tests.support.interruptions import changes_of, killed_at

LAYER = "0" * 64
OLD_FILES = {
    "cluster.json": json.dumps({"format": 1, "kind_nodes": [{"name": "kind-control-plane"}]}),
    "pki/checked.json": "{}",
    "nodes/node-1/auto-runtime": "boot process",
    "nodes/node-2/auto-runtime": "boot process",
    "nodes/node-1/pods/a/file": "kept",
    "images/boot": "an earlier one",
    "images/images/a.json": json.dumps({"layers": [LAYER], "boot": None}),
    f"images/layers/{LAYER}/program": "kept",
    "images/making/note-1": "{",
}
"""Work for every step."""
SOURCES = [
    Path(module.__file__) for module in (migrations, image_migrations, layer_store, linux_files)
]


def write_old_cluster(directory: Path) -> Path:
    for name, text in OLD_FILES.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    (directory / "nodes/node-1/pods").chmod(0o2755)
    return directory


def open_image_store(directory: Path) -> None:
    LayerStore(directory / "images", is_shared=False).open()


def files_of(directory: Path) -> dict[Path, tuple[str, str]]:
    """Return each file's mode and text. A seal has inode data, so only its presence counts."""
    files = {}
    for path in directory.rglob("*"):
        text = path.read_text() if path.is_file() and path.parent.name != "seals" else ""
        files[path.relative_to(directory)] = stat.filemode(path.stat().st_mode), text
    return files


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
@pytest.mark.parametrize("migrate", [migrations.run, open_image_store])
def test_a_killed_migration_is_finished_by_the_next(tmp_path, migrate):
    whole = write_old_cluster(tmp_path / "whole")
    moments = changes_of(partial(migrate, whole), SOURCES, state=partial(files_of, whole))
    assert len(moments) > len(migrations.STEPS)
    for number, moment in enumerate(moments):
        directory = write_old_cluster(tmp_path / str(number))
        before = load(directory)
        _, status = os.waitpid(killed_at(moment, partial(migrate, directory)), 0)
        assert os.waitstatus_to_exitcode(status) == -signal.SIGKILL
        assert replace(load(directory), data_version=0) == before
        migrate(directory)
        assert files_of(directory) == files_of(whole), moment


def test_every_step_can_be_repeated(tmp_path):
    """An earlier release drops the version when it rewrites cluster.json."""
    migrations.run(write_old_cluster(tmp_path))
    migrated = load(tmp_path), files_of(tmp_path / "images")
    content = json.loads((tmp_path / "cluster.json").read_text())
    del content["data_version"]
    (tmp_path / "cluster.json").write_text(json.dumps(content))
    migrations.run(tmp_path)
    assert (load(tmp_path), files_of(tmp_path / "images")) == migrated


def test_an_old_layer_is_sealed_and_survives_a_reboot(tmp_path):
    migrations.run(write_old_cluster(tmp_path))
    store = LayerStore(tmp_path / "images", is_shared=False)
    assert (store.names(), os.listdir(store.path / "making")) == ({LAYER}, [])
    assert store.seal(LAYER) is not None


def test_the_image_store_of_a_newer_release_is_refused(tmp_path):
    open_image_store(tmp_path)
    (tmp_path / "images/version").write_text(str(image_migrations.VERSION + 1))
    with pytest.raises(OSError, match="a newer release has written this image store"):
        open_image_store(tmp_path)
