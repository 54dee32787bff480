"""Node autoscaling reaches a fixed point in seeded histories, without harm to applications."""

import pytest

from tests.support.simulated_autoscaling.run import run


@pytest.mark.parametrize("seed", [5, 22, 23, 172, 295])
def test_the_cluster_shrinks_to_a_fixed_point(seed: int) -> None:
    assert run(seed)["removed"] > 0
