"""Gives each test an image store of its own, outside the home directory.

A cluster that several tests share keeps the store of the test that started it.
"""

import os
import tempfile
from collections.abc import Generator
from contextlib import suppress
from pathlib import Path

import pytest

from pybernetes.services.nodeagent.host import folders
from pybernetes.services.nodeagent.images.location import PRIVATE, VARIABLE

STORES = pytest.StashKey[Path]()
FOR_ALL_USERS = 0o1777


def pytest_configure(config: pytest.Config) -> None:
    stores = config.stash[STORES] = Path(tempfile.mkdtemp(prefix="pyb-images-", dir="/tmp"))
    stores.chmod(FOR_ALL_USERS)
    os.environ[VARIABLE] = PRIVATE
    config.add_cleanup(lambda: folders.remove(stores))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    store = os.environ[VARIABLE] = tempfile.mkdtemp(dir=item.config.stash[STORES])
    os.chmod(store, FOR_ALL_USERS)
    try:
        return (yield)
    finally:
        with suppress(OSError):  # it has layers, which a shared cluster may still use
            os.rmdir(store)
