"""The pytest entry point: options, the marker, the fixtures and failure artifacts.

Every pytest run in an environment with pybernetes imports this module, so it imports no other
Pybernetes module until a fixture is used. It also uses only the API of pytest 6.2 and pluggy 0.12:
no stash, no new-style hook wrapper, and no annotation is evaluated.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, WeakSet

import pytest

from . import require_unix

if TYPE_CHECKING:
    from pybernetes.testbed.snapshot import Snapshot

    from .clusters import Clusters
    from .marker import ClusterChoice
    from .pyb import Cluster, Pyb
    from .summary import Summary

PREFIX_LENGTH_MAX = 40
"""The longest namespace prefix, before the server adds its suffix."""

# State that the hooks share. Later versions of pytest have the stash for this.
_pyb_by_test: WeakKeyDictionary[pytest.Item, Pyb] = WeakKeyDictionary()
"""The value of each test's `pyb` fixture. A `Pyb` stands for one namespace of a cluster."""
_failed_tests: WeakSet[pytest.Item] = WeakSet()
_kept_kubeconfigs: WeakKeyDictionary[pytest.Config, list[str]] = WeakKeyDictionary()
"""The kubeconfigs of the clusters that stay up."""
_summaries: WeakKeyDictionary[pytest.Config, Summary] = WeakKeyDictionary()
"""What to print after the last test, in a session that has used a cluster."""
_factories: WeakKeyDictionary[pytest.Config, Clusters] = WeakKeyDictionary()
"""The value of `pyb_factory`, while it exists."""
_versions: WeakKeyDictionary[pytest.Config, list[str]] = WeakKeyDictionary()
"""The Kubernetes versions of --pyb-kubernetes-version."""


class _StoreRootlessNetwork(argparse.Action):
    """Stores --pyb-rootless-network, and notes whether the user has asked for its default."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: object,
        option_string: str | None = None,
    ) -> None:
        setattr(namespace, self.dest, values)
        namespace.pyb_asks_for_host_network = values == "host"


def pytest_addoption(parser: pytest.Parser) -> None:
    """Register the command-line options."""
    group = parser.getgroup("pybernetes", "Kubernetes clusters for tests (pybernetes)")
    group.addoption(
        "--pyb-strict",
        action="store_true",
        help="run tests on strict clusters, which forgive nothing that Kubernetes does not; their"
        " pods run on images",
    )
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
        action=_StoreRootlessNetwork,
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
    # Only `pytest --markers` shows the description, and building the full one needs imports that
    # work only on Unix.
    if config.getoption("markers") and sys.platform != "win32":
        from .marker import usage

        config.addinivalue_line("markers", usage())
    else:
        config.addinivalue_line("markers", "pybernetes: configure the `pyb` fixture")
    if config.getoption("--pyb-strict") and config.getoption("pyb_asks_for_host_network", False):
        raise pytest.UsageError(
            "--pyb-rootless-network=host is not possible with --pyb-strict, whose pods have their"
            " own networks"
        )
    _kept_kubeconfigs[config] = []
    _versions[config] = _versions_of(config)


def _versions_of(config: pytest.Config) -> list[str]:
    """Return the distinct versions of --pyb-kubernetes-version, as MAJOR.MINOR."""
    option_values = config.getoption("--pyb-kubernetes-version") or ()
    versions = " ".join(option_values).replace(",", " ").split()
    if not versions:
        return []
    if config.getoption("--pyb-kubeconfig"):
        raise pytest.UsageError(
            "--pyb-kubernetes-version cannot change the running cluster of --pyb-kubeconfig"
        )
    from pybernetes.machinery import releases

    try:
        return [*dict.fromkeys(releases.parse(version).name for version in versions)]
    except ValueError as error:
        raise pytest.UsageError(f"--pyb-kubernetes-version: {error}") from None


def _summary_of(config: pytest.Config) -> Summary:
    from .summary import Summary

    return _summaries.setdefault(config, Summary())


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Repeat tests for each version. pytest groups them, so each shared cluster starts once."""
    versions = _versions[metafunc.config]
    if len(versions) < 2 or "_pyb_version" not in metafunc.fixturenames:
        return
    ids = versions
    marker = metafunc.definition.get_closest_marker("pybernetes")
    if marker and "pyb" in metafunc.fixturenames and marker.kwargs.get("kubernetes_version"):
        # A test that has its own version runs once, among the tests of the first version.
        versions = versions[:1]
        ids = [str(marker.kwargs["kubernetes_version"])]
    metafunc.parametrize("_pyb_version", versions, ids=ids, indirect=True, scope="session")


@pytest.fixture(scope="session")
def _pyb_version(request: pytest.FixtureRequest) -> str:
    """The current value of --pyb-kubernetes-version, if any."""
    if hasattr(request, "param"):  # there are several versions
        return str(request.param)
    versions = _versions[request.config]
    return versions[0] if versions else ""


@pytest.fixture(scope="session")
def pyb_factory(
    tmp_path_factory: pytest.TempPathFactory, pytestconfig: pytest.Config, _pyb_version: str
) -> Iterator[Clusters]:
    """A factory for additional clusters; each stops with its `with` block or with the session."""
    require_unix()
    from pybernetes.cluster.watcher import Watcher
    from pybernetes.services.nodeagent.host import private_dirs

    from .clusters import Clusters

    # With --basetemp, the next run would reuse a fixed name while this one is being cleaned up.
    directory = tmp_path_factory.mktemp(f"pybernetes-{os.urandom(4).hex()}", numbered=False)
    # Pods that run on the host's files must not see this directory, or any cluster created in it.
    private_dirs.register(directory)
    clusters = Clusters(
        directory,
        _pyb_version,
        strict=pytestconfig.getoption("--pyb-strict"),
        summary=_summary_of(pytestconfig),
        keeps_namespaces=pytestconfig.getoption("--pyb-keep"),
    )
    watcher = Watcher(directory)
    _factories[pytestconfig] = clusters
    yield clusters
    del _factories[pytestconfig]
    clusters.close()
    watcher.close()  # not after a teardown that has failed, or was interrupted


@pytest.fixture(scope="session")
def pyb_cluster(request: pytest.FixtureRequest, _pyb_version: str) -> Cluster:
    """The cluster that tests share: one for the session, or one for each xdist worker."""
    is_strict = request.config.getoption("--pyb-strict")
    cluster: Cluster = request.getfixturevalue(
        "_pyb_strict_cluster" if is_strict else "_pyb_default_cluster"
    )
    return cluster


@pytest.fixture(scope="session")
def _pyb_default_cluster(
    pyb_factory: Clusters, pytestconfig: pytest.Config, _pyb_version: str
) -> Cluster:
    """The shared cluster with the default settings, or else that of --pyb-kubeconfig."""
    kubeconfig = pytestconfig.getoption("--pyb-kubeconfig")
    if kubeconfig:
        return pyb_factory.existing(Path(kubeconfig).expanduser().absolute())
    network = pytestconfig.getoption("--pyb-rootless-network")
    return _start_shared_cluster(
        pyb_factory, pytestconfig, "pytest", _pyb_version, rootless_network=network, strict=False
    )


@pytest.fixture(scope="session")
def _pyb_full_cluster(
    request: pytest.FixtureRequest, pyb_factory: Clusters, _pyb_version: str
) -> Cluster:
    """The cluster that the tests marked `full=True` share, so that each image is unpacked once.

    As with `pybernetes up --full`, its pods run from images and have networks of their own.
    """
    from pybernetes.cluster.settings import FULL

    if request.config.getoption("--pyb-kubeconfig"):
        cluster: Cluster = request.getfixturevalue("_pyb_default_cluster")
        spec = cluster.spec
        if spec and not (spec.privileged or spec.has_rootless_network):
            raise pytest.UsageError("full=True: start the cluster of --pyb-kubeconfig with --full")
        return cluster
    return _start_shared_cluster(
        pyb_factory, request.config, "pytest-full", _pyb_version, **FULL, strict=False
    )


@pytest.fixture(scope="session")
def _pyb_strict_cluster(
    request: pytest.FixtureRequest, pyb_factory: Clusters, _pyb_version: str
) -> Cluster:
    """The cluster that the tests marked `strict=True` share, or all tests with --pyb-strict."""
    from pybernetes.cluster import data_dirs

    config = request.config
    if not config.getoption("--pyb-kubeconfig"):
        return _start_shared_cluster(
            pyb_factory, config, "pytest-strict", _pyb_version, strict=True
        )
    cluster: Cluster = request.getfixturevalue("_pyb_default_cluster")
    spec = data_dirs.mirrored(cluster.kubeconfig.parent) if cluster.container else cluster.spec
    if spec is None:
        note = "Cannot tell whether the cluster of --pyb-kubeconfig is strict."
        _summary_of(config).add_notes([note])
    elif not spec.strict:
        raise pytest.UsageError("start the cluster of --pyb-kubeconfig with --strict")
    return cluster


def _start_shared_cluster(
    factory: Clusters, config: pytest.Config, prefix: str, version: str, **settings: Any
) -> Cluster:
    """Start a shared cluster, whose services run in processes of their own.

    With --pyb-keep, it gets a name such as `pytest-1-34-gw0`, by which the next run finds it.
    """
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
    require_unix()
    from . import marker

    choice = marker.parse(request.node.get_closest_marker("pybernetes"))
    if choice.snapshot is not None:
        namespace = _restore(request, marker.find_snapshot(request, choice.snapshot))
    else:
        namespace = _cluster_for(request, choice).namespace(_namespace_prefix(request.node.name))
    _pyb_by_test[request.node] = namespace
    yield namespace
    if choice.is_dedicated:
        namespace.cluster.close()
    else:
        is_kept = request.node in _failed_tests and request.config.getoption("--pyb-keep")
        namespace.close(keep_objects=is_kept)


def _restore(request: pytest.FixtureRequest, snapshot: Snapshot | Path) -> Pyb:
    """Start a copy of a snapshot; return the namespace in which the snapshot was taken."""
    factory: Clusters = request.getfixturevalue("pyb_factory")
    # After the test, the factory keeps the copy running for reuse. Stop it when the module ends.
    module = request.node.getparent(pytest.Module) or request.node
    module.addfinalizer(factory.stop_idle)
    return factory.restore(snapshot).in_namespace(getattr(snapshot, "namespace", "default"))


def _cluster_for(request: pytest.FixtureRequest, choice: ClusterChoice) -> Cluster:
    """Return the shared cluster that fits a test's marker, or start a dedicated cluster."""
    from pybernetes.cluster.settings import FULL

    is_strict_run = request.config.getoption("--pyb-strict")
    is_strict = is_strict_run if choice.is_strict is None else choice.is_strict
    if not choice.is_dedicated:
        if choice.is_full and not is_strict:
            fixture = "_pyb_full_cluster"
        elif is_strict == is_strict_run:
            fixture = "pyb_cluster"  # a project may have overridden it
        else:
            fixture = "_pyb_strict_cluster" if is_strict else "_pyb_default_cluster"
        shared: Cluster = request.getfixturevalue(fixture)
        return shared
    factory: Clusters = request.getfixturevalue("pyb_factory")
    if choice.is_full:
        return factory.in_processes(**choice.settings, **FULL, strict=is_strict)
    return factory(**choice.settings, strict=is_strict)


def _namespace_prefix(test_name: str) -> str:
    """Turn a test's name into a DNS label: test_scale[3] becomes test-scale-3."""
    words = re.findall("[a-z0-9]+", test_name.lower().removeprefix("test_"))
    return "-".join(("test", *words))[:PREFIX_LENGTH_MAX].rstrip("-")


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(request: pytest.FixtureRequest) -> Generator[None, Any]:
    """Let the node faults that a fixture causes last as long as the fixture."""
    yield
    _heal_at_teardown(request)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, Any]:
    """Heal a test's node faults, before any of its fixtures is torn down."""
    _heal_at_teardown(item)
    yield


def _heal_at_teardown(owner: pytest.FixtureRequest | pytest.Item) -> None:
    if (factory := _factories.get(owner.config)) is not None:
        for tear_down in factory.claim_node_faults():
            owner.addfinalizer(tear_down)


@pytest.hookimpl(trylast=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Fail a passing test if a fault that it set up with `pyb.faults` never took effect."""
    __tracebackhide__ = True
    if (namespace := _pyb_by_test.get(item)) is not None:
        namespace.faults.clear()  # this raises for such a fault


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, Any]:
    """Save the artifacts of a failed test's namespace, and name them in the report."""
    outcome = yield
    namespace = _pyb_by_test.get(item)
    if namespace is None or outcome.excinfo or call.when == "teardown":
        return
    report = outcome.get_result()
    if report.failed:
        from . import evidence

        _failed_tests.add(item)
        configured = item.config.getoption("--pyb-failures")
        parent = Path(configured) if configured else namespace.cluster.directory / "failures"
        directory = parent / re.sub(r"[^\w.\[\]-]+", "-", item.nodeid)
        failure = str(call.excinfo and call.excinfo.value)
        summary = evidence.save(namespace, directory, failure)
        report.sections.append(("pybernetes", summary))


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Report an xdist worker's kept clusters and its summary to the main process."""
    output = getattr(session.config, "workeroutput", None)
    if output is not None:
        output["pybernetes_kept"] = _kept_kubeconfigs[session.config]
        if summary := _summaries.get(session.config):
            output["pybernetes_notes"] = summary.notes
            output["pybernetes_messages"] = summary.messages_by_test


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Collect the clusters that an xdist worker keeps, and its summary."""
    output = getattr(node, "workeroutput", {})
    _kept_kubeconfigs[node.config].extend(output.get("pybernetes_kept", ()))
    if "pybernetes_notes" in output:
        summary = _summary_of(node.config)
        summary.add_notes(output["pybernetes_notes"])
        for test, messages in output["pybernetes_messages"].items():
            summary.add(test, messages)


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    """Print the summary, and the locations of the clusters that were kept."""
    summary = _summaries.get(config)
    if summary and (text := "\n".join(summary.lines())):
        terminalreporter.write_sep("=", "pybernetes", yellow=True)
        terminalreporter.write_line(text)
    for kubeconfig in _kept_kubeconfigs[config]:
        terminalreporter.write_line(f"A cluster is still up: export KUBECONFIG={kubeconfig}")
