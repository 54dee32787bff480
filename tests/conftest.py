"""Shared test set-up: requirements, the event loop, and crashes.

Programs that `make clients` fetches take precedence over those on the PATH.
"""

import asyncio
import gc
import os
import re
from collections.abc import Callable, Generator
from contextlib import ExitStack
from pathlib import Path

import hypothesis
import pytest

from pybernetes import own_process
from pybernetes.component import crashes
from pybernetes.linux.descriptors import raise_descriptor_limit
from tests.support import forked
from tests.support.requirements import SKIP_PREFIX, declared, remedy, require
from tests.support.suite.event_loop import new_uvloop

PLUGINS = (
    "tiers",
    "collection_order",
    "groups",
    "namespaces",
    "durations",
    "reruns",
    "temporary_files",
)
pytest_plugins = [f"tests.support.suite.{name}" for name in PLUGINS]

TESTS = Path(__file__).parent
FETCHED = TESTS.parent / ".clients" / "bin"

os.environ["PATH"] = f"{FETCHED}{os.pathsep}{os.environ['PATH']}"
# kubectl is short-lived, and would spend a quarter of its time on garbage collection.
os.environ.setdefault("GOGC", "400")
# make sets it for the developer's own cluster, which the tests' other users may not read.
os.environ.pop("PYBERNETES_DATA_DIR", None)
# Tests use grpcio and start programs in one process, which also runs many clusters.
own_process.disable_grpc_fork_handlers()
# grpcio's client logs a line whenever a test stops its server, past pytest's capture.
os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
# A forked child aborts if it finalizes a grpcio channel that an earlier test left as garbage.
os.register_at_fork(after_in_child=gc.freeze)
raise_descriptor_limit(65_536)
forked.enable_commands()

# Use the same examples in every run; `--hypothesis-profile=default` generates more, and new ones.
hypothesis.settings.register_profile(
    "quick", hypothesis.settings.get_profile("ci"), max_examples=50
)
hypothesis.settings.load_profile("quick")

CRASHES_SHOWN = 3
CRASH_REPORTS = pytest.StashKey[Callable[[], list[str]]]()

_missing: list[list[str]] = []
"""The unmet requirements of each skipped test."""


def pytest_configure(config: pytest.Config) -> None:
    """Collect the crash reports of all processes that this worker starts."""
    text = "crashes(pattern): services may exit with a traceback that matches"
    config.addinivalue_line("markers", text)
    # After gc.freeze(), Hypothesis cannot find the references to its own random
    # generator.
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed")
    stack = ExitStack()
    config.add_cleanup(stack.close)
    config.stash[CRASH_REPORTS] = stack.enter_context(crashes.collecting())


@pytest.hookimpl(wrapper=True, specname="pytest_runtest_teardown")
def pytest_fail_after_crashes(item: pytest.Item) -> Generator[None]:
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


def pytest_asyncio_loop_factories() -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Run async tests on uvloop, as the services run."""
    return {"uvloop": new_uvloop}


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Note unmet requirements."""
    if report.skipped and isinstance(report.longrepr, tuple):
        _, separator, names = report.longrepr[2].partition(f"Skipped: {SKIP_PREFIX}")
        if separator:
            _missing.append(names.split(", "))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Check the requirements that markers declare, before any fixture starts."""
    require(*declared(item))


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
