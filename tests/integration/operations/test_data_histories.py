"""One generated history of load, run, write, save, copy, prune, down, move and damage per mode."""

import pytest

from tests.support.data_histories.history import run

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("kubectl", "busybox", "root"),
    pytest.mark.timeout(900),
]


@pytest.mark.parametrize(
    "seed", [0, 1, pytest.param(2, marks=pytest.mark.core)], ids=["root", "rootless", "traced"]
)
def test_every_file_is_right_or_a_command_fails(seed):
    run(seed)


@pytest.mark.needs("docker")
def test_every_file_is_right_or_a_command_fails_with_docker():
    run(0, docker=True)
