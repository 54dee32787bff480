"""Clusters that the integration tests share: one for each runtime, brought up once."""

import os
import re
import sysconfig
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from contextlib import ExitStack
from functools import cache
from pathlib import Path

import pytest

from pybernetes import transport
from pybernetes.pytest import Cluster, Clusters
from tests.support.apiserver_process import ApiServerProcess, running_apiserver
from tests.support.image_registry import ImageRegistry
from tests.support.kubectl_session import Session
from tests.support.local_cluster import LocalCluster, load_images
from tests.support.local_containerd import local_containerd
from tests.support.machines.lab import Lab
from tests.support.python_image import ensure_python_image, provide_python_image
from tests.support.requirements import require, require_runtime, unmet
from tests.support.runtime_bench import Bench, running

RUNTIMES = ("process", pytest.param("docker", marks=[pytest.mark.docker, pytest.mark.long]))

# `pytester` forgets the modules that its test has imported. With a second copy of the transport,
# the next in-process cluster would not start.
transport.load()


@pytest.fixture(scope="session", autouse=True)
def python_image() -> None:
    """Build the image that the examples use for all Docker tests, without contacting a registry."""
    if not unmet("docker"):
        ensure_python_image()


@pytest.fixture(autouse=True)
def no_idle_cluster(request: pytest.FixtureRequest) -> None:
    """At the end of a module, stop the cluster that `restore` keeps for its next call."""
    if "pyb_factory" in request.fixturenames:
        module = request.node.getparent(pytest.Module)
        module.addfinalizer(request.getfixturevalue("pyb_factory").stop_idle)


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("api"), "pybernetes") as server:
        yield server


@pytest.fixture
def registry() -> Iterator[ImageRegistry]:
    with ImageRegistry() as server:
        yield server


@pytest.fixture(scope="session", params=RUNTIMES)
def cluster(
    request: pytest.FixtureRequest, pyb_factory: Clusters, kubectl: None
) -> Iterator[LocalCluster]:
    """A two-node cluster per runtime, with the Python image, our /libraries and the host's /dev.

    The process runtime's cluster has three store members.
    """
    stores = 3 if request.param == "process" else 1
    mounts = (f"{sysconfig.get_path('platlib')}:/libraries:ro", "/dev")
    settings = {"stores": stores, "nodes": 2, "runtime": request.param, "mounts": mounts}
    with pyb_factory.in_processes(**settings) as up:
        local = LocalCluster.of(up.spec)
        provide_python_image(local)
        yield local


@pytest.fixture(scope="session")
def pyb_cluster(pyb_cluster: Cluster) -> Cluster:
    """The shared cluster, with the shell image."""
    return load_images(pyb_cluster)


@pytest.fixture(scope="session")
def small_cluster(pyb_cluster: Cluster, kubectl: None) -> LocalCluster:
    """The shared cluster, which has one node, with the Python image too."""
    local = LocalCluster.of(pyb_cluster.spec)
    provide_python_image(local)
    return local


@pytest.fixture(scope="session")
def without_ngh2(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """An environment in which importing ngh2 fails."""
    directory = tmp_path_factory.mktemp("without-ngh2")
    (directory / "ngh2.py").write_text("raise ImportError('ngh2 is not installed')")
    return {**os.environ, "PYTHONPATH": str(directory)}


@pytest.fixture(scope="session")
def transport_clusters(
    tmp_path_factory: pytest.TempPathFactory, without_ngh2: dict[str, str]
) -> Iterator[Callable[[str], LocalCluster]]:
    """Starts one cluster per transport, on first use."""
    with ExitStack() as stack:

        @cache
        def cluster_on(transport: str) -> LocalCluster:
            stores = 3 if transport == "grpcio" else 1  # the demo kills the leader of three
            directory = tmp_path_factory.mktemp(transport) / "c"
            instance = LocalCluster(directory, stores=stores, transport=transport)
            instance.up(env=without_ngh2 if transport == "grpcio" else None)
            stack.callback(instance.down)
            provide_python_image(instance)
            return instance

        yield cluster_on


@pytest.fixture(params=("h2", "grpcio"))
def transport_cluster(
    request: pytest.FixtureRequest, transport_clusters: Callable[[str], LocalCluster]
) -> LocalCluster:
    """A shared single-node cluster per gRPC transport; the grpcio one runs without ngh2."""
    return transport_clusters(request.param)


@pytest.fixture(scope="module")
def kube(tmp_path_factory: pytest.TempPathFactory, kubectl: None) -> Iterator[ApiServerProcess]:
    """An API server on our store, new for each module, without controllers or nodes."""
    with running_apiserver(tmp_path_factory.mktemp("kube"), "pybernetes") as server:
        yield server


@pytest.fixture
def session(kube: ApiServerProcess, request: pytest.FixtureRequest, tmp_path: Path) -> Session:
    """A kubectl session in its own namespace."""
    words = re.split("[^a-z0-9]+", request.node.name.removeprefix("test_"))
    namespace = "-".join(words)[:50].strip("-")
    kube.add_namespace(namespace)
    return Session(kube, tmp_path / "session", namespace)


@pytest.fixture(scope="session")
def containerd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The socket of a containerd that has the test images."""
    require("containerd")
    with local_containerd(tmp_path_factory.mktemp("containerd")) as socket:
        yield socket


@pytest.fixture(
    params=[
        "fake",
        pytest.param("process", marks=pytest.mark.needs("root")),
        "plain",
        pytest.param("docker", marks=pytest.mark.docker),
        pytest.param("cri", marks=pytest.mark.needs("containerd")),
    ]
)
async def bench(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Bench]:
    """An empty instance of each container runtime."""
    require_runtime(request.param)
    socket = request.getfixturevalue("containerd") if request.param == "cri" else ""
    async with running(request.param, tmp_path, socket) as instance:
        yield instance


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    """A network lab with two subnets and a router, and no machines yet."""
    require("root", "ip", "nft", "kubectl")
    with Lab(tmp_path / "lab") as instance:
        yield instance


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Show the logs of a failed test's machines."""
    report = yield
    if report.failed:
        for value in (getattr(item, "funcargs", None) or {}).values():
            if isinstance(value, Lab):
                report.sections.append(("logs of the lab's machines", value.logs()))
    return report
