"""The pytest entry point: options, the marker, the fixtures and failure artifacts.

Every pytest run in an environment with pybernetes imports this module, so it imports no other
Pybernetes module until a fixture is used. It also uses only the API of pytest 6.2 and pluggy 0.12:
no stash, no new-style hook wrapper, and no annotation is evaluated.
"""

from __future__ import annotations

import re
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, WeakSet

import pytest

from . import require_unix

if TYPE_CHECKING:
    from pybernetes.testbed.snapshot import Snapshot

    from .clusters import Clusters
    from .pyb import Cluster, Pyb

MARKER = (
    'pybernetes(isolation="namespace", nodes=1, controllers="*", runtime="process",'
    ' images="never", simulated_nodes=None, simulated_config=None, node_cpu="", node_memory="",'
    ' max_nodes=0, scale_down_delay="10m", scale_down_threshold=0.5, kubernetes_version="",'
    ' feature_gates="", snapshot=None, full=False):'
    " configure the `pyb` fixture;"
    ' isolation="cluster" or any other argument but full gives the test its own cluster;'
    " snapshot names a fixture that returns pyb.snapshot(), or a file from `pybernetes save`;"
    " full=True, as `pybernetes up --full`, gives pods images and networks of their own"
)
CLUSTER_OPTIONS = (
    "nodes",
    "controllers",
    "runtime",
    "images",
    "simulated_nodes",
    "simulated_config",
    "node_cpu",
    "node_memory",
    "max_nodes",
    "scale_down_delay",
    "scale_down_threshold",
    "kubernetes_version",
    "feature_gates",
    "snapshot",
)
NOT_WITH_FULL = ("controllers", "runtime", "images", "snapshot")
FULL: dict[str, Any] = {"images": "always", "rootless_network": "isolated"}
"""The settings of `pybernetes up --full`."""
NAME_MAX = 40
"""The longest namespace prefix, before the server adds its suffix."""

_namespaces: WeakKeyDictionary[pytest.Item, Pyb] = WeakKeyDictionary()
_failed: WeakSet[pytest.Item] = WeakSet()
_kept_kubeconfigs: WeakKeyDictionary[pytest.Config, list[str]] = WeakKeyDictionary()
"""The kubeconfigs of the clusters that stay up."""
_versions: WeakKeyDictionary[pytest.Config, list[str]] = WeakKeyDictionary()
"""The Kubernetes versions of --pyb-kubernetes-version."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Register the command-line options."""
    group = parser.getgroup("pybernetes", "Kubernetes clusters for tests (pybernetes)")
    group.addoption(
        "--pyb-keep",
        action="store_true",
        help="keep the shared cluster running, with the namespaces of failed tests; the next run"
        " with this option reuses it",
    )
    group.addoption(
        "--pyb-kubeconfig",
        metavar="FILE",
        help="use the running Pybernetes cluster of this kubeconfig instead of starting one",
    )
    group.addoption(
        "--pyb-rootless-network",
        choices=("host", "isolated"),
        default="host",
        help="network of the shared cluster's pods without root: host (default), or isolated (one"
        " for each pod, with cluster DNS, as with root)",
    )
    group.addoption(
        "--pyb-kubernetes-version",
        metavar="LIST",
        action="append",
        help="run each test that uses a cluster on these Kubernetes versions, such as 1.31,1.34",
    )
    group.addoption(
        "--pyb-failures",
        metavar="DIR",
        help="where to save objects, events and logs of failed tests (default: pytest's tmp dir)",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Register the `pybernetes` marker, and check the options."""
    config.addinivalue_line("markers", MARKER)
    _kept_kubeconfigs[config] = []
    _versions[config] = _versions_of(config)


def _versions_of(config: pytest.Config) -> list[str]:
    given = ",".join(config.getoption("--pyb-kubernetes-version") or ()).replace(",", " ").split()
    if not given:
        return []
    if config.getoption("--pyb-kubeconfig"):
        raise pytest.UsageError(
            "--pyb-kubernetes-version cannot change the running cluster of --pyb-kubeconfig"
        )
    from pybernetes.machinery import releases

    try:
        return [*dict.fromkeys(releases.parse(each).name for each in given)]
    except ValueError as error:
        raise pytest.UsageError(f"--pyb-kubernetes-version: {error}") from None


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Repeat tests for each version. pytest groups them, so each shared cluster starts once."""
    versions = _versions[metafunc.config]
    if len(versions) > 1 and "_pyb_version" in metafunc.fixturenames:
        marker = metafunc.definition.get_closest_marker("pybernetes")
        pinned = (
            marker and "pyb" in metafunc.fixturenames and marker.kwargs.get("kubernetes_version")
        )
        # A test that has its own version runs once, and needs no other session fixtures.
        values, ids = (versions[:1], [str(pinned)]) if pinned else (versions, versions)
        metafunc.parametrize("_pyb_version", values, ids=ids, indirect=True, scope="session")


@pytest.fixture(scope="session")
def _pyb_version(request: pytest.FixtureRequest) -> str:
    """The current value of --pyb-kubernetes-version, if any."""
    return str(getattr(request, "param", next(iter(_versions[request.config]), "")))


@pytest.fixture(scope="session")
def pyb_factory(tmp_path_factory: pytest.TempPathFactory, _pyb_version: str) -> Iterator[Clusters]:
    """A factory for additional clusters; each stops with its `with` block or with the session."""
    require_unix()
    from pybernetes.services.nodeagent.host import private_dirs

    from .clusters import Clusters

    directory = tmp_path_factory.mktemp("pybernetes")
    private_dirs.register(directory)  # also hides clusters created later from pods
    clusters = Clusters(directory, _pyb_version)
    yield clusters
    clusters.close()


@pytest.fixture(scope="session")
def pyb_cluster(pyb_factory: Clusters, pytestconfig: pytest.Config, _pyb_version: str) -> Cluster:
    """The cluster that tests share: one for the session, or one for each xdist worker."""
    kubeconfig = pytestconfig.getoption("--pyb-kubeconfig")
    if kubeconfig:
        return pyb_factory.existing(Path(kubeconfig).expanduser().absolute())
    network = pytestconfig.getoption("--pyb-rootless-network")
    return _shared(pyb_factory, pytestconfig, "pytest", _pyb_version, rootless_network=network)


@pytest.fixture(scope="session")
def _pyb_full_cluster(
    request: pytest.FixtureRequest, pyb_factory: Clusters, _pyb_version: str
) -> Cluster:
    """The cluster that the tests with `full=True` share, so that each image is unpacked once."""
    if request.config.getoption("--pyb-kubeconfig"):
        given: Cluster = request.getfixturevalue("pyb_cluster")
        if (spec := given.spec) and not (spec.privileged or spec.has_rootless_network):
            raise pytest.UsageError("full=True: start the cluster of --pyb-kubeconfig with --full")
        return given
    return _shared(pyb_factory, request.config, "pytest-full", _pyb_version, **FULL)


def _shared(
    factory: Clusters, config: pytest.Config, prefix: str, version: str, **settings: Any
) -> Cluster:
    """Start a shared cluster; with --pyb-keep, it has a name that starts with `prefix`."""
    if not config.getoption("--pyb-keep"):
        return factory.in_processes(**settings)
    worker = getattr(config, "workerinput", {}).get("workerid", "")
    name = "-".join(filter(None, (prefix, version.replace(".", "-"), worker)))
    cluster = factory.in_processes(keep=name, **settings)
    _kept_kubeconfigs[config].append(str(cluster.kubeconfig))
    return cluster


@pytest.fixture
def pyb(request: pytest.FixtureRequest, _pyb_version: str) -> Iterator[Pyb]:
    """A fresh namespace, with methods to apply, get and wait for objects."""
    options, is_full = _cluster_options(request.node.get_closest_marker("pybernetes"))
    if options and "snapshot" in options:
        snapshot = _snapshot(request, **options)
        factory = request.getfixturevalue("pyb_factory")
        (request.node.getparent(pytest.Module) or request.node).addfinalizer(factory.stop_idle)
        dedicated = factory.restore(snapshot)
        namespace = dedicated.in_namespace(getattr(snapshot, "namespace", "default"))
    else:
        dedicated = None
        if options is not None:
            factory = request.getfixturevalue("pyb_factory")
            dedicated = factory.in_processes(**options, **FULL) if is_full else factory(**options)
        shared = "_pyb_full_cluster" if is_full else "pyb_cluster"
        cluster = dedicated or request.getfixturevalue(shared)
        words = re.findall("[a-z0-9]+", request.node.name.lower().removeprefix("test_"))
        namespace = cluster.namespace("-".join(("test", *words))[:NAME_MAX].rstrip("-"))
    _namespaces[request.node] = namespace
    yield namespace
    if dedicated is not None:
        dedicated.close()
    else:
        is_kept = request.node in _failed and request.config.getoption("--pyb-keep")
        namespace.close(keep_objects=is_kept)


def _snapshot(
    request: pytest.FixtureRequest, snapshot: object, **others: object
) -> Snapshot | Path:
    """Return the file that the marker's `snapshot` names, or the value of that fixture."""
    from pybernetes.testbed.snapshot import Snapshot

    invalid = f"pytest.mark.pybernetes: snapshot: Invalid value: {snapshot!r}"
    if others:
        raise pytest.UsageError(
            f"pytest.mark.pybernetes: {', '.join(others)}: Forbidden: a snapshot has the settings"
            " of the cluster in which it was taken"
        )
    if isinstance(snapshot, Path):
        return request.config.rootpath / snapshot
    if not isinstance(snapshot, str):
        raise pytest.UsageError(f"{invalid}: must be the name of a fixture, or a path")
    try:
        value = request.getfixturevalue(snapshot)
    except pytest.FixtureLookupError as error:
        if error.argname != snapshot:
            raise
        if (path := request.config.rootpath / snapshot).is_file():
            return path
        raise pytest.UsageError(f"{invalid}: there is no such fixture, or file {path}") from None
    if not (isinstance(value, Snapshot) or (isinstance(value, Path) and value.is_file())):
        raise pytest.UsageError(
            f"{invalid}: the fixture must return pyb.snapshot() or the path of a file,"
            f" not {type(value).__name__}"
        )
    return value


def _cluster_options(marker: pytest.Mark | None) -> tuple[dict[str, Any] | None, bool]:
    """Return the marker's arguments for a dedicated cluster (None for a shared one), and `full`."""
    if marker is None:
        return None, False
    kwargs = dict(marker.kwargs)
    is_full = bool(kwargs.pop("full", False))
    if kwargs.get("snapshot", "") is None:
        del kwargs["snapshot"]
    isolation = kwargs.pop("isolation", "cluster" if kwargs else "namespace")
    unknown = [name for name in kwargs if name not in CLUSTER_OPTIONS]
    if marker.args or unknown:
        invalid = ", ".join(unknown) or "positional arguments"
        raise pytest.UsageError(f"pytest.mark.pybernetes does not take {invalid}; usage: {MARKER}")
    if isolation not in ("namespace", "cluster") or (isolation == "namespace" and kwargs):
        raise pytest.UsageError(
            f"pytest.mark.pybernetes: isolation: Invalid value: {isolation!r}: must be"
            ' "namespace", without any other argument, or "cluster"'
        )
    if is_full and (conflicts := [name for name in NOT_WITH_FULL if name in kwargs]):
        text = f"{', '.join(conflicts)}: Forbidden: not together with full=True"
        raise pytest.UsageError(f"pytest.mark.pybernetes: {text}")
    return kwargs if isolation == "cluster" else None, is_full


@pytest.hookimpl(trylast=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Fail a test that has passed although one of its faults never fired."""
    __tracebackhide__ = True
    if (namespace := _namespaces.get(item)) is not None:
        namespace.faults.clear()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, Any, None]:
    """Save the artifacts of a failed test's namespace, and name them in the report."""
    outcome = yield
    namespace = _namespaces.get(item)
    if namespace is None or outcome.excinfo or call.when == "teardown":
        return
    if (report := outcome.get_result()).failed:
        from . import evidence

        _failed.add(item)
        configured = item.config.getoption("--pyb-failures")
        parent = Path(configured) if configured else namespace.cluster.directory / "failures"
        directory = parent / re.sub(r"[^\w.\[\]-]+", "-", item.nodeid)
        report.sections.append(
            (
                "pybernetes",
                evidence.save(namespace, directory, str(call.excinfo and call.excinfo.value)),
            )
        )


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Report an xdist worker's kept clusters to the main process."""
    output = getattr(session.config, "workeroutput", None)
    if output is not None:
        output["pybernetes_kept"] = _kept_kubeconfigs[session.config]


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Collect the clusters that an xdist worker keeps."""
    _kept_kubeconfigs[node.config].extend(
        getattr(node, "workeroutput", {}).get("pybernetes_kept", ())
    )


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    """Print the locations of the clusters that were kept."""
    for kubeconfig in _kept_kubeconfigs[config]:
        terminalreporter.write_line(f"A cluster is still up: export KUBECONFIG={kubeconfig}")
