"""Differential testing: the store and Debian's etcd must respond alike to the same requests."""

import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from difflib import unified_diff
from pathlib import Path

from .etcdctl import Transcript
from .local_etcd import local_etcd
from .local_store import local_store

Scenario = Callable[[Transcript], None]
Compare = Callable[[Scenario], None]


@contextmanager
def side_by_side(directory: Path, *, members: int = 1) -> Iterator[Compare]:
    """Run both stores; yield a function that runs a scenario on each and compares transcripts.

    State accumulates across scenarios, and revisions are compared too.
    """
    for name in ("ours", "etcd"):
        (directory / name).mkdir()
    with (
        local_store(directory / "ours", members=members) as store,
        local_etcd(directory / "etcd", members=members) as etcd,
    ):
        endpoints = (
            [member.listen for member in store.members],
            [member.listen for member in etcd],
        )

        def compare(scenario: Scenario) -> None:
            actual, reference = [_run_scenario(scenario, each, directory) for each in endpoints]
            differing = list(unified_diff(reference, actual, "etcd", "ours", lineterm=""))
            assert not differing, "\n".join(differing)

        yield compare


def _run_scenario(scenario: Scenario, endpoints: list[str], directory: Path) -> list[str]:
    transcript = Transcript(endpoints, Path(tempfile.mkdtemp(dir=directory)))
    scenario(transcript)
    return transcript.text().splitlines()
