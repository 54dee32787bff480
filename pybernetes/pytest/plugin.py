"""The pytest entry point: options, the marker, the fixtures and failure artifacts.

Every pytest run in an environment with pybernetes imports this module, so it imports no other
Pybernetes module until a fixture is used. It uses no new-style hook wrapper, which
the oldest supported pytest lacks.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from . import require_unix

if TYPE_CHECKING:
    from .clusters import Clusters
    from .marker import ClusterChoice
    from .pyb import Cluster, Pyb
    from .shared import SharedClusters
    from .summary import Summary

PREFIX_LENGTH_MAX = 40
"""The longest namespace prefix, before the server adds its suffix."""

# State that the hooks share: of a test, and then of the session.
_PYB = pytest.StashKey["Pyb"]()
"""The value of the `pyb` fixture. A `Pyb` stands for one namespace of a cluster."""
_FAILED_PYB = pytest.StashKey["Pyb"]()
"""The same, for a test that has failed. It outlasts the fixture."""
_KEPT_KUBECONFIGS = pytest.StashKey[list[str]]()
"""The kubeconfigs of the clusters that stay up."""
_SUMMARY = pytest.StashKey["Summary"]()
"""What to print after the last test, in a session that has used a cluster."""
_FACTORY = pytest.StashKey["Clusters"]()
"""The value of `pyb_factory`, while it exists."""
_VERSIONS = pytest.StashKey[list[str]]()
"""The Kubernetes versions of --pyb-kubernetes-version."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Register the command-line options."""
    group = parser.getgroup("pybernetes", "Kubernetes clusters for tests (pybernetes)")
    group.addoption(
        "--pyb-strict",
        action="store_true",
        help="behave as Kubernetes does (default)",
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
        help="network of the shared clusters' pods without root: isolated (one for each pod, with"
        " cluster DNS; default), or host (default with full=False)",
    )
    group.addoption(
        "--pyb-accept-gap",
        metavar="LIST",
        action="append",
        help="let the clusters that pytest starts accept objects that rely on something that this"
        " host cannot enforce, such as network-policy or user-ids",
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
    config.stash[_KEPT_KUBECONFIGS] = []
    config.stash[_VERSIONS] = _versions_of(config)
    _accepted_gaps_of(config)  # only for its error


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


def _accepted_gaps_of(config: pytest.Config) -> tuple[str, ...]:
    """Return the names of --pyb-accept-gap. Raises pytest.UsageError."""
    option_values = config.getoption("--pyb-accept-gap")
    if not option_values:
        return ()
    from pybernetes.contracts import gaps

    names = gaps.split(",".join(option_values))
    try:
        gaps.require_known(names)
    except ValueError as error:
        raise pytest.UsageError(f"--pyb-accept-gap: {error}") from None
    return names


def _summary_of(config: pytest.Config) -> Summary:
    from .summary import Summary

    return config.stash.setdefault(_SUMMARY, Summary())


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Repeat tests for each version. pytest groups them, so each shared cluster starts once."""
    versions = metafunc.config.stash[_VERSIONS]
    if len(versions) < 2 or "_pyb_version" not in metafunc.fixturenames:
        return
    ids = versions
    from . import marker

    own_version = marker.merged_arguments(metafunc.definition).get("kubernetes_version")
    if own_version and "pyb" in metafunc.fixturenames:
        # A test that has its own version runs once, among the tests of the first version.
        versions = versions[:1]
        ids = [str(own_version)]
    metafunc.parametrize("_pyb_version", versions, ids=ids, indirect=True, scope="session")


@pytest.fixture(scope="session")
def _pyb_version(request: pytest.FixtureRequest) -> str:
    """The current value of --pyb-kubernetes-version, if any."""
    if hasattr(request, "param"):  # there are several versions
        return str(request.param)
    versions = request.config.stash[_VERSIONS]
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
        summary=_summary_of(pytestconfig),
        keeps_namespaces=pytestconfig.getoption("--pyb-keep"),
        accepted_gaps=_accepted_gaps_of(pytestconfig),
    )
    watcher = Watcher(directory)
    pytestconfig.stash[_FACTORY] = clusters
    yield clusters
    del pytestconfig.stash[_FACTORY]
    clusters.close()
    watcher.close()  # not after a teardown that has failed, or was interrupted


@pytest.fixture(scope="session")
def _pyb_shared(
    pyb_factory: Clusters, pytestconfig: pytest.Config, _pyb_version: str
) -> SharedClusters:
    """The clusters that tests share, which start on first use."""
    from .shared import SharedClusters

    return SharedClusters(
        pyb_factory,
        pytestconfig,
        version=_pyb_version,
        summary=_summary_of(pytestconfig),
        kept_kubeconfigs=pytestconfig.stash[_KEPT_KUBECONFIGS],
    )


@pytest.fixture(scope="session")
def pyb_cluster(_pyb_shared: SharedClusters) -> Cluster:
    """The cluster that tests share: one for the session, or one for each xdist worker."""
    return _pyb_shared.with_settings({})


@pytest.fixture
def pyb(request: pytest.FixtureRequest, _pyb_version: str) -> Iterator[Pyb]:
    """A fresh namespace, with methods to apply, get and wait for objects."""
    require_unix()
    from . import marker

    choice = marker.choice_of(request.node)
    if choice.snapshot is not None:
        namespace = _restore(request, choice)
    else:
        namespace = _cluster_for(request, choice).namespace(_namespace_prefix(request.node.name))
    request.node.stash[_PYB] = namespace
    yield namespace
    del request.node.stash[_PYB]
    if choice.is_dedicated:
        namespace.cluster.close()
    else:
        has_failed = _FAILED_PYB in request.node.stash
        namespace.close(keep_objects=has_failed and request.config.getoption("--pyb-keep"))


def _restore(request: pytest.FixtureRequest, choice: ClusterChoice) -> Pyb:
    """Start a copy of a snapshot; return the namespace in which the snapshot was taken."""
    from . import marker

    snapshot = marker.find_snapshot(request, choice.snapshot)
    factory: Clusters = request.getfixturevalue("pyb_factory")
    # After the test, the factory keeps the copy running for reuse. Stop it when the module ends.
    module = request.node.getparent(pytest.Module) or request.node
    module.addfinalizer(factory.stop_idle)
    copy = factory.restore(snapshot)
    assert copy.spec is not None  # it runs on this machine
    try:
        marker.require_settings(copy.spec, choice.settings, whose="the snapshot")
    except pytest.UsageError:
        copy.close()
        raise
    return copy.in_namespace(getattr(snapshot, "namespace", "default"))


def _cluster_for(request: pytest.FixtureRequest, choice: ClusterChoice) -> Cluster:
    """Return the shared cluster that fits a test's marker, or start a dedicated cluster."""
    if choice.is_dedicated:
        factory: Clusters = request.getfixturevalue("pyb_factory")
        return factory(**choice.settings)
    if choice.settings:
        shared: SharedClusters = request.getfixturevalue("_pyb_shared")
        return shared.with_settings(choice.settings)
    cluster: Cluster = request.getfixturevalue("pyb_cluster")  # a project may have overridden it
    return cluster


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Fail a test whose markers ask for another cluster than its fixtures would give it."""
    fixtures = getattr(item, "fixturenames", ())
    if "_pyb_version" in fixtures and item.get_closest_marker("pybernetes"):
        require_unix()
        from . import marker

        marker.require_followed(marker.choice_of(item), fixtures)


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
    if (factory := owner.config.stash.get(_FACTORY, None)) is not None:
        for tear_down in factory.claim_node_faults():
            owner.addfinalizer(tear_down)


@pytest.hookimpl(trylast=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Fail a passing test if a fault that it set up with `pyb.faults` never took effect."""
    __tracebackhide__ = True
    if (namespace := item.stash.get(_PYB, None)) is not None:
        namespace.faults.clear()  # this raises for such a fault


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, Any]:
    """Save the artifacts of a failed test's namespace, and name them in the report."""
    outcome = yield
    if outcome.excinfo:
        return
    report = outcome.get_result()
    namespace = item.stash.get(_PYB, None)
    if namespace is not None and report.failed and call.when != "teardown":
        from . import evidence

        item.stash[_FAILED_PYB] = namespace
        configured = item.config.getoption("--pyb-failures")
        parent = Path(configured) if configured else namespace.cluster.directory / "failures"
        directory = parent / re.sub(r"[^\w.\[\]-]+", "-", item.nodeid)
        failure = str(call.excinfo and call.excinfo.value)
        summary = evidence.save(namespace, directory, failure)
        evidence.redact_report(namespace, report)
        report.sections.append(("pybernetes", summary))
    elif _FAILED_PYB in item.stash:
        from . import evidence

        # The teardown's report repeats the captured output.
        evidence.redact_report(item.stash[_FAILED_PYB], report)


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Report an xdist worker's kept clusters and its summary to the main process."""
    output = getattr(session.config, "workeroutput", None)
    if output is not None:
        output["pybernetes_kept"] = session.config.stash[_KEPT_KUBECONFIGS]
        if summary := session.config.stash.get(_SUMMARY, None):
            output["pybernetes_notes"] = summary.notes
            output["pybernetes_messages"] = summary.messages_by_test


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Collect the clusters that an xdist worker keeps, and its summary."""
    output = getattr(node, "workeroutput", {})
    node.config.stash[_KEPT_KUBECONFIGS].extend(output.get("pybernetes_kept", ()))
    if "pybernetes_notes" in output:
        summary = _summary_of(node.config)
        summary.add_notes(output["pybernetes_notes"])
        for test, messages in output["pybernetes_messages"].items():
            summary.add(test, messages)


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    """Print the summary, and the locations of the clusters that were kept."""
    summary = config.stash.get(_SUMMARY, None)
    if summary and (text := "\n".join(summary.lines())):
        terminalreporter.write_sep("=", "pybernetes", yellow=True)
        terminalreporter.write_line(text)
    for kubeconfig in config.stash[_KEPT_KUBECONFIGS]:
        terminalreporter.write_line(f"A cluster is still up: export KUBECONFIG={kubeconfig}")
