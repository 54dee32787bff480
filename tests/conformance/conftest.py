"""One API server for each file and release, and a namespace for each test."""

import functools
import itertools
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing

import pytest

from pybernetes.machinery.releases import DEFAULT, NEWEST, Release
from tests.support.api_session import ApiSession
from tests.support.apiserver_process import ApiServerProcess
from tests.support.sample_kinds import SampleKind

NUMBERS = itertools.count(1)


@pytest.fixture(scope="module")
def session_of(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Callable[[Release], ApiSession]]:
    with ExitStack() as running:

        @functools.cache
        def start(release: Release) -> ApiSession:
            server = ApiServerProcess(tmp_path_factory.mktemp("conformance"), "pybernetes")
            server.flags = () if release == DEFAULT else (f"--emulated-version={release.name}",)
            running.enter_context(server.running())
            return running.enter_context(closing(ApiSession(server)))

        yield start


@pytest.fixture
def api(request: pytest.FixtureRequest, session_of: Callable[[Release], ApiSession]) -> ApiSession:
    """A session with the default release, or with the newest if only that has the test's kind."""
    params = request.node.callspec.params if hasattr(request.node, "callspec") else {}
    kind = SampleKind(params["resource"], "") if "resource" in params else params.get("kind")
    is_new = isinstance(kind, SampleKind) and not kind.is_in(DEFAULT)
    return session_of(NEWEST if is_new else DEFAULT)


@pytest.fixture
def kube(api: ApiSession) -> ApiServerProcess:
    return api.server


@pytest.fixture
def namespace(kube: ApiServerProcess) -> str:
    name = f"space-{next(NUMBERS)}"
    kube.add_namespace(name)
    return name
