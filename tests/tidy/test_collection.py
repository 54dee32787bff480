"""pytest collects every file that has tests."""

import re
from fnmatch import fnmatch
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
HAS_TESTS = re.compile(r"^(async def test_|def test_|class Test[A-Z])", re.MULTILINE)
RUN_BY_NAME = {
    "benchmarks/bench_testing.py": "the benchmark runs its own file",
    "integration/cluster/inside_gvisor.py": "a test runs it in a sandbox",
    "integration/cluster/inside_unprivileged.py": "a test runs it in a container",
    "integration/workloads/guestbook_in_chromium.py": "`make browser` runs it",
    "support/interrupted_clusters/play.py": "it has the text of a user's suite",
    "support/user_process.py": "tests run it as a user's own suite",
}


def matches(name, patterns):
    return any(fnmatch(name, pattern) for pattern in patterns)


def is_collected(path, config):
    is_skipped = any(matches(name, config.getini("norecursedirs")) for name in path.parent.parts)
    return matches(path.name, config.getini("python_files")) and not is_skipped


@pytest.mark.core
def test_every_file_with_tests_is_collected(pytestconfig):
    files = [path for path in TESTS.rglob("*.py") if HAS_TESTS.search(path.read_text())]
    relative_paths = [path.relative_to(TESTS) for path in files]
    missed = {str(path) for path in relative_paths if not is_collected(path, pytestconfig)}
    assert missed == RUN_BY_NAME.keys()


def test_directory_called_build_would_be_noticed(pytestconfig):
    assert not is_collected(Path("unit/build/test_steps.py"), pytestconfig)


def test_no_conftest_hides_files():
    hiding = re.compile("collect_ignore|pytest_ignore_collect")
    assert [path for path in TESTS.rglob("conftest.py") if hiding.search(path.read_text())] == []
