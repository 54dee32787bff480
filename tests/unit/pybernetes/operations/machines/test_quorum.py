"""The control-plane machine restarts that `up` rejects because of quorum."""

import pytest

from pybernetes.operations.machines.quorum import would_lose_quorum


@pytest.mark.parametrize(
    ("health", "is_refused"),
    [
        ("+", False),
        ("++", False),
        ("+++", False),
        ("++++", False),
        ("++++-", False),
        ("++-", True),
        ("+++-", True),
        ("+++--", True),
        ("-++", False),
        ("---", False),  # the first machine is not part of a quorum
    ],
)
def test_the_first_machine_may_restart_unless_the_quorum_needs_it(health, is_refused):
    is_healthy = {str(number): mark == "+" for number, mark in enumerate(health)}
    assert would_lose_quorum("0", is_healthy) == is_refused
