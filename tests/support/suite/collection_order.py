"""Lets each worker of a quick run import the test files in another order.

In a new checkout, most of the time for collection goes into compiling the files. Workers with the
same order would all compile the same file at once. With different orders, they find each other's
bytecode.
"""

from collections.abc import Generator
from random import Random

import pytest

from .tiers import is_quick_run


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    worker = _worker_of_quick_run(collector.config)
    if worker and isinstance(collector, pytest.Directory):
        Random(worker).shuffle(report.result)
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Restore one order, because xdist needs the same list of tests from all workers."""
    if _worker_of_quick_run(config):
        items.sort(key=lambda item: item.nodeid.partition("::")[0])


def _worker_of_quick_run(config: pytest.Config) -> str | None:
    """Return the name of this xdist worker; None in another process or another kind of run."""
    worker_input: dict[str, str] = getattr(config, "workerinput", {})
    return worker_input.get("workerid") if is_quick_run(config) else None
