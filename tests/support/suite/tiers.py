"""Adds the markers that follow from a test's directory, and from its other markers.

A test is quick unless it is `long`. Of the long tests, CI runs the `core` for every change.
A test that would be quick is in the core in these cases:

- It needs root, because users run `make test` without.
- It uses Hypothesis, which first parses all our source in every worker, to find constants.
- It is a later case of a parametrized test. Each test costs several milliseconds, however small.
"""

from collections import Counter
from functools import cache
from pathlib import Path

import pytest
from hypothesis import is_hypothesis_test

from tests.support.requirements import declared, needs_root

TESTS = Path(__file__).parents[2]
LONG_BY_DEFAULT = ("integration", "robustness")
INVARIANTS = ("integration/store", "property", "robustness", "simulation")
QUICK_CASES_MAX = 5
"""How many cases of a parametrized test are quick. With the marker `sampled`, only one is."""

_quick_cases: Counter[str] = Counter()
"""The number of each test function's cases so far, without those that are long anyway."""


def pytest_itemcollected(item: pytest.Item) -> None:
    is_long = _is_in(item.path, LONG_BY_DEFAULT) and not item.get_closest_marker("quick")
    if is_long or _has_only_long_tests(item.path):
        item.add_marker(pytest.mark.long)
    if not item.get_closest_marker("long") and not _may_stay_quick(item):
        item.add_marker(pytest.mark.core)
    if item.get_closest_marker("core"):
        item.add_marker(pytest.mark.long)
    if _is_in(item.path, INVARIANTS):
        item.add_marker(pytest.mark.invariant)


def _may_stay_quick(item: pytest.Item) -> bool:
    """Return whether a test meets the rules for the quick tier, and count it as a case if so."""
    if item.get_closest_marker("core") or needs_root(*declared(item)):
        return False
    if is_hypothesis_test(getattr(item, "obj", None)):
        return False
    function = item.nodeid.partition("[")[0]
    _quick_cases[function] += 1
    cases_max = 1 if item.get_closest_marker("sampled") else QUICK_CASES_MAX
    return _quick_cases[function] <= cases_max


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare each worker of a quick run the imports of the long tests."""
    is_module = collection_path.suffix == ".py"
    if is_quick_run(config) and is_module and _has_only_long_tests(collection_path):
        return True
    return None


def is_quick_run(config: pytest.Config) -> bool:
    """Return whether the run selects its tests as `make test` does."""
    expression: str = config.option.markexpr
    return expression.startswith("not long and")


@cache
def _is_in(path: Path, directories: tuple[str, ...]) -> bool:
    return any(path.is_relative_to(TESTS / each) for each in directories)


@cache
def _has_only_long_tests(file: Path) -> bool:
    return _is_in(file, LONG_BY_DEFAULT) and b"mark.quick" not in file.read_bytes()
