"""One API server for each file, and a namespace for each test."""

import itertools
from collections.abc import Iterator

import pytest

from tests.support.api_session import ApiSession
from tests.support.apiserver_process import ApiServerProcess, running_apiserver

NUMBERS = itertools.count(1)


@pytest.fixture(scope="module")
def kube(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("conformance"), "pybernetes") as server:
        yield server


@pytest.fixture(scope="module")
def api(kube: ApiServerProcess) -> Iterator[ApiSession]:
    session = ApiSession(kube)
    yield session
    session.close()


@pytest.fixture
def namespace(kube: ApiServerProcess) -> str:
    name = f"space-{next(NUMBERS)}"
    kube.add_namespace(name)
    return name
