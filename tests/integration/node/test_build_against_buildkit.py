"""`pybernetes build` and BuildKit make the same image, also after edits with a warm cache."""

import pytest

from tests.support.builds.builders import MODES, buildkit
from tests.support.builds.run import BUILDS, play

pytestmark = pytest.mark.needs("buildkit", "setpriv", "newuidmap", "user-namespaces")

SEEDS = 2
"""For each mode. `python -m tests.support.builds` runs more."""


@pytest.mark.core
@pytest.mark.invariant
@pytest.mark.parametrize("mode", MODES)
def test_generated_dockerfiles_build_the_same_images(mode: str) -> None:
    first = MODES.index(mode) * SEEDS + 1
    with buildkit() as oracle:
        counts = [play(seed, [mode], *oracle) for seed in range(first, first + SEEDS)]
    assert sum(each["built"] for each in counts) > SEEDS * BUILDS / 2
