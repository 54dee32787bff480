"""What the checkers of `make chaos` allow while a node is cut off."""

import pytest

from tests.support.chaos.check import violations
from tests.support.chaos.history import History


@pytest.mark.parametrize(
    ("event", "subject", "broken"),
    [
        ("ordinal-twice", "members-0 new abandoned", []),
        ("ordinal-twice", "members-0 abandoned new", []),
        ("ordinal-twice", "members-0 new evicted", ["I6"]),
        ("container-twice", "abandoned", ["I5"]),
    ],
)
def test_only_a_force_deleted_pod_may_run_beside_its_successor(event, subject, broken):
    history = History(witnessed=[(event, subject)], abandoned={"abandoned"})
    assert list(violations(history)) == broken
