"""Deterministic simulation of store clusters under seeded faults.

`PYBERNETES_SEEDS=1000-2000 pytest tests/simulation` runs other seeds. A failure's trace is in
chronological order.
"""

import os
import subprocess
import sys

import pytest

from tests.support.paths import ROOT
from tests.support.simulated_store.run import run

pytestmark = pytest.mark.timeout(240)


def seeds() -> range:
    first, _, last = os.environ.get("PYBERNETES_SEEDS", "0-1").partition("-")
    return range(int(first), int(last or first) + 1)


@pytest.mark.core
@pytest.mark.parametrize("seed", seeds())
def test_cluster_survives_seeded_faults(seed: int) -> None:
    outcome = run(seed)
    assert outcome.written > 100
    assert outcome.read > 100


@pytest.mark.parametrize("seed", seeds())
@pytest.mark.long
def test_cluster_survives_seeded_faults_during_membership_changes(seed: int) -> None:
    outcome = run(seed, has_operator=True)
    assert outcome.written > 100
    assert outcome.read > 100


@pytest.mark.long
def test_simulation_is_deterministic_across_hash_seeds() -> None:
    program = "from tests.support.simulated_store.run import run\nprint(run(7, faults_s=10))"
    outputs = [
        subprocess.run(
            [sys.executable, "-c", program],
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(ROOT)},
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for hash_seed in ("1", "2")
    ]
    assert outputs[0] == outputs[1]
    assert "traffic=" in outputs[0]


@pytest.mark.long
def test_different_seeds_produce_different_runs() -> None:
    assert run(7, faults_s=5) != run(8, faults_s=5)
