"""Assigns the tests to xdist groups, each run by one worker, longest first.

A *part* is the tests of one file that are in the same tier and use the same shared cluster. A
part is a group of its own, with two exceptions: all parts that share a cluster form one group, and
the multi-machine parts are divided among `MACHINE_LANES` groups, so that no more run at once.
A *shard* is a share of the parts, for one CI job. Tests that need the host's namespaces all go to
one worker, whatever their groups.
"""

import json
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.support.requirements import ON_HOST, declared

DURATIONS = Path(__file__).parents[2] / "durations.json"
DEFAULT_S = {"robustness": 10.0, "simulation": 10.0, "integration": 10.0}
"""The assumed duration of an unrecorded part, by directory."""
MULTI_MACHINE = ("integration/machines/", "integration/docs/test_deployment_and_runbook.py")
MACHINE_LANES = 2
"""Each such test runs up to twenty services. More at once starve their elections and heartbeats."""
SHARED = frozenset({"pyb_cluster", "transport_clusters"})
"""Session fixtures that keep a cluster running."""
GROUP = pytest.StashKey[str]()

_with_clusters: set[str] = set()


def pytest_addoption(parser: pytest.Parser) -> None:
    text = "run the Nth of COUNT parts of the selected tests, which take about equally long"
    parser.addoption("--shard", type=parse_shard, default=(1, 1), metavar="N/COUNT", help=text)
    text = "with --shard: run all tests marked `core`, and divide only the others"
    parser.addoption("--with-core", action="store_true", help=text)


def parse_shard(text: str) -> tuple[int, int]:
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise ValueError(text)
    return number, count


def part_of(item: pytest.Item) -> str:
    """Return the name of a test's part, such as `integration/test_x.py quick, cluster docker`."""
    params = getattr(getattr(item, "callspec", None), "params", {})
    file = item.nodeid.partition("::")[0].removeprefix("tests/")
    part = f"{file} {next(filter(item.get_closest_marker, ('core', 'long')), 'quick')}"
    shared = params.get("cluster") or params.get("transport_cluster")
    return f"{part}, cluster {shared}" if shared else part


def needs_host(item: pytest.Item) -> bool:
    return not ON_HOST.isdisjoint(declared(item))


def assign(duration_s: Mapping[str, float]) -> dict[str, str]:
    """Return the group of each part, with the parts in the order in which they should run."""
    groups: dict[str, str] = {}
    total_s: dict[str, float] = defaultdict(float)
    lanes = [f"machines {number}" for number in range(MACHINE_LANES)]
    for part in sorted(duration_s, key=lambda part: -duration_s[part]):
        group = _cluster_or_part(part)
        if part.startswith(MULTI_MACHINE):
            group = min(lanes, key=total_s.__getitem__)
        groups[part] = group
        total_s[group] += duration_s[part]
    return dict(sorted(groups.items(), key=lambda each: (-total_s[each[1]], each[1], each[0])))


def shard(duration_s: Mapping[str, float], number: int, count: int) -> list[str]:
    """Return the parts of one shard. Each, longest first, goes to the shortest shard."""
    together: dict[str, list[str]] = defaultdict(list)
    for part in sorted(duration_s):
        together[_cluster_or_part(part)].append(part)
    shards: list[list[str]] = [[] for _ in range(count)]

    def total_s(parts: list[str]) -> float:
        return sum(duration_s[part] for part in parts)

    for parts in sorted(together.values(), key=total_s, reverse=True):
        min(shards, key=total_s).extend(parts)
    return shards[number - 1]


def _cluster_or_part(part: str) -> str:
    return part.partition(", ")[2] or part


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    recorded = json.loads(DURATIONS.read_text())
    by_part: dict[str, list[pytest.Item]] = {}
    for item in items:
        by_part.setdefault(part_of(item), []).append(item)
    duration_s = {
        part: recorded[part]["wall_s"] if part in recorded else DEFAULT_S.get(part.split("/")[0], 0)
        for part in by_part
    }
    core = [part for part in by_part if config.getoption("--with-core") and " core" in part]
    others = {part: duration_s[part] for part in by_part if part not in core}
    chosen = core + shard(others, *config.getoption("--shard"))
    items.clear()
    for part, group in assign({part: duration_s[part] for part in chosen}).items():
        for item in by_part[part]:
            item.add_marker(pytest.mark.xdist_group("host" if needs_host(item) else group))
            item.stash[GROUP] = group
            items.append(item)
    # The host's worker runs its multi-machine tests last, when the others' have finished.
    on_host = [item for item in items if needs_host(item)]
    on_host.sort(key=lambda item: part_of(item).startswith(MULTI_MACHINE))
    items[:] = on_host + [item for item in items if not needs_host(item)]


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    """Stop shared clusters after a group of tests: even idle, each takes 3 to 5% of a core."""
    group = item.stash[GROUP]
    if group.startswith("cluster ") or not SHARED.isdisjoint(getattr(item, "fixturenames", ())):
        _with_clusters.add(group)
    if nextitem and group in _with_clusters and nextitem.stash[GROUP] != group:
        item.session._setupstate.teardown_exact(None)  # pytest has no scope for a group
