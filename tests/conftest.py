"""Shared test set-up: requirements, the quick and long suites, test order, and service crashes.

Programs that `make clients` fetches take precedence over those on the PATH.
"""

import gc
import json
import os
import re
from collections import Counter
from collections.abc import Callable, Generator
from contextlib import ExitStack
from pathlib import Path

import hypothesis
import pytest

from pybernetes.component import crashes
from tests.support.requirements import SKIP_PREFIX, remedy, require

TESTS = Path(__file__).parent
FETCHED = TESTS.parent / ".clients" / "bin"

os.environ["PATH"] = f"{FETCHED}{os.pathsep}{os.environ['PATH']}"
# kubectl is short-lived, and would spend a quarter of its time on garbage collection.
os.environ.setdefault("GOGC", "400")

# Use the same examples in every run; `--hypothesis-profile=default` generates new ones.
hypothesis.settings.load_profile("ci")

DURATIONS = TESTS / "durations.json"
"""Recorded seconds per xdist group.

The slowest groups start first, so that no worker runs alone at the end.
"""
RECORDED_MIN_S = 1.0
DEFAULT_S = {"robustness": 10.0, "simulation": 10.0, "integration": 10.0}
"""The assumed duration of an unrecorded file, by directory."""
LONG_BY_DEFAULT = ("integration", "robustness")
SHARED = frozenset({"pyb_cluster", "transport_clusters"})
"""Session fixtures that keep a cluster running."""
CRASHES_SHOWN = 3
CRASH_REPORTS = pytest.StashKey[Callable[[], list[str]]]()

_with_clusters: set[str] = set()
_seconds: Counter[str] = Counter()
_missing: list[list[str]] = []
"""The unmet requirements of each skipped test."""


def pytest_addoption(parser: pytest.Parser) -> None:
    text = f"write how long each file took into {DURATIONS.relative_to(TESTS.parent)}"
    parser.addoption("--note-durations", action="store_true", help=text)


def pytest_configure(config: pytest.Config) -> None:
    """Collect the crash reports of all processes that this worker starts."""
    text = "crashes(pattern): services may exit with a traceback that matches"
    config.addinivalue_line("markers", text)
    # After gc.freeze() on Python 3.14, Hypothesis cannot find the references to its own random
    # generator.
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed")
    stack = ExitStack()
    config.add_cleanup(stack.close)
    config.stash[CRASH_REPORTS] = stack.enter_context(crashes.collecting())


@pytest.hookimpl(wrapper=True, specname="pytest_runtest_teardown")
def pytest_fail_after_crashes(item: pytest.Item) -> Generator[None, None, None]:
    """Fail a test if a service crashed between the previous test and the end of its fixtures."""
    try:
        yield
    finally:
        reports = item.config.stash[CRASH_REPORTS]()
        for marker in item.iter_markers("crashes"):
            reports = [each for each in reports if not re.search(marker.args[0], each)]
        if reports:
            pytest.fail("\n".join(reports[:CRASHES_SHOWN]), pytrace=False)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exempt collected tests from garbage collection: they live until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark the tests that start real processes `long`, unless they are marked `quick`."""
    if (
        item.path.is_relative_to(TESTS)
        and item.path.relative_to(TESTS).parts[0] in LONG_BY_DEFAULT
        and not item.get_closest_marker("quick")
    ):
        item.add_marker(pytest.mark.long)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Assign each test to an xdist group, and run the slowest groups first."""
    durations = json.loads(DURATIONS.read_text())
    groups = {item: _group(item) for item in items}
    duration_s = {
        group: durations.get(group, DEFAULT_S.get(group.partition("/")[0], 0.0))
        for group in groups.values()
    }
    items.sort(key=lambda item: -duration_s[groups[item]])
    for item, group in groups.items():
        item.add_marker(pytest.mark.xdist_group(group))
        item.user_properties.append(("group", group))


def _group(item: pytest.Item) -> str:
    """Return a test's xdist group: that of its shared cluster, or else its file."""
    params = getattr(getattr(item, "callspec", None), "params", {})
    suffix = " quick" if item.get_closest_marker("quick") else ""
    if "cluster" in params:
        return f"cluster {params['cluster']}{suffix}"  # xdist ignores groups that end in a bracket
    if "transport_cluster" in params:
        return f"cluster on {params['transport_cluster']}{suffix}"
    return f"{item.path.relative_to(TESTS)}{suffix}"


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    """Stop shared clusters after a group of tests: even idle, each takes 3 to 5% of a core."""
    group = _group(item)
    if group.startswith("cluster ") or not SHARED.isdisjoint(getattr(item, "fixturenames", ())):
        _with_clusters.add(group)
    if nextitem and group in _with_clusters and _group(nextitem) != group:
        item.session._setupstate.teardown_exact(None)  # pytest has no scope for a group


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Add up how long each group takes, and note unmet requirements."""
    _seconds[dict(report.user_properties)["group"]] += report.duration
    if report.skipped and isinstance(report.longrepr, tuple):
        _, separator, names = report.longrepr[2].partition(f"Skipped: {SKIP_PREFIX}")
        if separator:
            _missing.append(names.split(", "))


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Write the durations, in the xdist controller, if --note-durations is given."""
    if session.config.getoption("--note-durations") and not hasattr(session.config, "workerinput"):
        noted = {**json.loads(DURATIONS.read_text()), **_seconds}
        long = {group: round(s, 1) for group, s in noted.items() if s >= RECORDED_MIN_S}
        ordered = dict(sorted(long.items(), key=lambda each: -each[1]))
        DURATIONS.write_text(json.dumps(ordered, indent=1) + "\n")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Check the requirements that markers declare, before any fixture starts."""
    names = [name for marker in item.iter_markers("needs") for name in marker.args]
    require(*names, *(["docker"] if item.get_closest_marker("docker") else []))


def pytest_unconfigure(config: pytest.Config) -> None:
    """End the output with one line that says how to run the skipped tests."""
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if _missing and reporter is not None and not hasattr(config, "workerinput"):
        advice = remedy(name for names in _missing for name in names)
        reporter.write_line(f"To run {len(_missing)} of the skipped tests: {advice}", yellow=True)


@pytest.fixture(scope="session")
def kubectl() -> None:
    """Require kubectl."""
    require("kubectl")


@pytest.fixture(scope="session")
def helm() -> None:
    """Require helm."""
    require("helm")
