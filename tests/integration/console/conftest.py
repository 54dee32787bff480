"""A console on a cluster with one node, and a WebSocket to it. Each module gets its own."""

from collections.abc import AsyncIterator, Iterator

import pytest

from tests.support.console_client import Console, Page, running_console
from tests.support.local_cluster import LocalCluster, running
from tests.support.python_image import provide_python_image


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, kubectl: None) -> Iterator[LocalCluster]:
    with running(LocalCluster(tmp_path_factory.mktemp("console") / "c")) as up:
        provide_python_image(up)
        yield up


@pytest.fixture(scope="module")
def console(cluster: LocalCluster) -> Iterator[Console]:
    with running_console("--data-dir", cluster.data_dir) as started:
        yield started


@pytest.fixture
async def page(console: Console) -> AsyncIterator[Page]:
    async with console.page() as opened:
        yield opened
