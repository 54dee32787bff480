"""The robustness suite detects bugs that are deliberately injected into the store."""

import re
from pathlib import Path

import pytest

from pybernetes.testing.robustness.run import Plan, run

pytestmark = [
    pytest.mark.needs("setpriv"),
]

SEEDS = 8
"""The maximum number of runs; one is nearly always enough."""

SKIPS_READ_BARRIER = """
import asyncio
from pybernetes.services.store.raft.node import Node
on_commit = Node.on_commit
async def read_barrier(self):
    pass
def late(self):
    asyncio.get_running_loop().call_later(0 if self.engine.is_leader else 0.05, on_commit, self)
Node.read_barrier, Node.on_commit = read_barrier, late
"""

WRITES_TWICE = """
import random
from pybernetes.services.store.raft.node import Node
rng, propose = random.Random(), Node.propose
async def twice(self, command, **how):
    outcome = await propose(self, command, **how)
    if rng.random() < 0.1:
        outcome = await propose(self, command, **how)
    return outcome
Node.propose = twice
"""

TRUNCATES_WAL = """
import os, pathlib
directory = next(one.split("=")[1] for one in sys.argv if one.startswith("--data-dir="))
for path in sorted(pathlib.Path(directory, "wal").glob("*"))[-1:]:
    os.truncate(path, max(0, len(path.read_bytes().rstrip(bytes(1))) - 4_000))
"""


@pytest.mark.parametrize(
    ("sabotage", "members", "faults", "pattern"),
    [
        (SKIPS_READ_BARRIER, 3, ("pause", "kill"), "out of order"),
        (WRITES_TWICE, 3, ("pause",), "written twice"),
        (TRUNCATES_WAL, 1, ("kill",), "disagree|impossible|ended at|not what was"),
    ],
    ids=["stale reads", "doubled writes", "lost writes"],
)
async def test_suite_detects_injected_bug(
    sabotage: str, members: int, faults: tuple[str, ...], pattern: str, tmp_path: Path
) -> None:
    violations: list[str] = []
    for seed in range(1, SEEDS + 1):
        (directory := tmp_path / str(seed)).mkdir()
        plan = Plan(members=members, seed=seed, seconds=5, faults=faults, sabotage=sabotage)
        violations += (await run(plan, directory)).violations
        if any(re.search(pattern, each) for each in violations):
            return
    raise AssertionError(f"not found in {SEEDS} runs; only {violations[:5]}")
