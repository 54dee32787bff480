"""Removes the temporary files of a run, also those of the processes that its tests kill.

All of them are in one directory, which is $TMPDIR. It has a short path, for sockets, and tests may
use it as any user. Only pytest's own directory stays, if a test has failed, until the next run.

Each test has an image store of its own there. A cluster that several tests share keeps the store of
the test that started it.
"""

import os
import secrets
import sys
import tempfile
from collections.abc import Generator
from contextlib import suppress
from pathlib import Path

import pytest

from pybernetes.engine.host import container_files
from pybernetes.engine.images.location import PRIVATE, VARIABLE

FOR_ALL_USERS = 0o1777


def pytest_sessionstart(session: pytest.Session) -> None:
    config = session.config
    os.environ[VARIABLE] = PRIVATE
    if hasattr(config, "workerinput"):  # it has inherited the directory
        return
    # Before $TMPDIR changes. Outside a fixture there is no other way; xdist does the same.
    base = config._tmp_path_factory.getbasetemp()  # type: ignore[attr-defined]
    directory = os.environ["TMPDIR"] = tempfile.tempdir = _public_directory(
        prefix="pyb-", dir="/tmp"
    )

    def remove() -> None:
        _remove(Path(directory))
        if not (session.testsfailed or config.option.basetemp):
            _remove(base)

    config.add_cleanup(remove)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    if not item.get_closest_marker("long"):
        # A quick test has one user, who creates the store on demand. Few of these tests need one,
        # and to create and remove a directory takes longer than most of them do.
        os.environ[VARIABLE] = f"{tempfile.gettempdir()}/images-{secrets.token_hex(4)}"
        return (yield)
    store = os.environ[VARIABLE] = _public_directory(prefix="images-")
    try:
        return (yield)
    finally:
        with suppress(OSError):  # it has layers, which a shared cluster may still use
            os.rmdir(store)


def _remove(directory: Path) -> None:
    try:
        container_files.remove(directory)
    except OSError as error:
        print(f"Warning: cannot remove {directory}: {error}", file=sys.stderr)


def _public_directory(**options: str) -> str:
    directory = tempfile.mkdtemp(**options)
    os.chmod(directory, FOR_ALL_USERS)
    return directory
