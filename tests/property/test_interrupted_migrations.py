"""A migration that is killed before any of its changes, and run again, gives the same result."""

import itertools
import json
import os
import signal
import stat
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster import migrations
from pybernetes.cluster.spec import load
from pybernetes.engine.images import migrations as image_migrations
from pybernetes.engine.images.layer_store import LayerStore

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
CHANGES = ("open", "os.rename", "os.remove", "os.mkdir", "os.chmod", "os.chown", "os.utime")
"""The audit events that precede a change to a file."""


def write_old_cluster(directory: Path) -> Path:
    for name, text in OLD_FILES.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    (directory / "nodes/node-1/pods").chmod(0o2755)
    return directory


def open_image_store(directory: Path) -> None:
    LayerStore(directory / "images", is_shared=False).open()


def is_killed(migrate: Callable[[Path], None], directory: Path, *, at_event: int) -> bool:
    """Migrate in a fork, which dies at one of its CHANGES; return False if it had fewer."""
    events = itertools.count()

    def kill_in_time(event: str, _arguments: object) -> None:
        if event in CHANGES and next(events) == at_event:
            os.kill(os.getpid(), signal.SIGKILL)

    if (pid := os.fork()) == 0:
        code = 1
        try:
            sys.addaudithook(kill_in_time)
            migrate(directory)
            code = 0
        finally:
            os._exit(code)
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    assert code in (0, -signal.SIGKILL)
    return code != 0


def files_of(directory: Path) -> dict[Path, tuple[str, str]]:
    """Return each file's mode and text. A seal has inode data, so only its presence counts."""
    files = {}
    for path in directory.rglob("*"):
        text = path.read_text() if path.is_file() and path.parent.name != "seals" else ""
        files[path.relative_to(directory)] = stat.filemode(path.stat().st_mode), text
    return files


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")  # the fork takes no lock
@pytest.mark.parametrize("migrate", [migrations.run, open_image_store])
def test_a_killed_migration_is_finished_by_the_next(tmp_path, migrate):
    undisturbed = write_old_cluster(tmp_path / "undisturbed")
    migrate(undisturbed)
    for event in itertools.count():
        directory = write_old_cluster(tmp_path / str(event))
        before = load(directory)
        if not is_killed(migrate, directory, at_event=event):
            break
        assert replace(load(directory), data_version=0) == before
        migrate(directory)
        assert files_of(directory) == files_of(undisturbed), f"killed at event {event}"
    assert event > len(migrations.STEPS)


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
