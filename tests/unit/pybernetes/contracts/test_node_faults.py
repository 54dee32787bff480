from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.contracts import node_faults
from pybernetes.contracts.node_faults import CONTROL_PLANE, OUTSIDE, Fault, Kind, NodeFaults

NODES = ("a", "b", "c", "d")
SIDES = (*NODES, CONTROL_PLANE, OUTSIDE)
NETWORKS = {node: (f"10.244.{number}.0/24",) for number, node in enumerate(NODES)}


def fault(kind, nodes, peers=()):
    return Fault(kind, frozenset(nodes), frozenset(peers))


def combined(faults):
    active = NodeFaults()
    for new in faults:
        names = (new.nodes | new.peers) - {CONTROL_PLANE}
        active = active.with_fault(new, {node: NETWORKS[node] for node in names})
    return active


def cut_pairs(faults):
    return {pair for pair in product(SIDES, SIDES) if faults.is_cut(*pair)}


def reachable(faults, side):
    return [other for other in SIDES if not faults.is_cut(side, other)]


@st.composite
def any_fault(draw):
    kind = draw(st.sampled_from(Kind))
    nodes = draw(st.sets(st.sampled_from(NODES), min_size=1))
    peers = draw(st.sets(st.sampled_from((*NODES, CONTROL_PLANE)))) - nodes
    return fault(kind, nodes, peers if kind is Kind.ISOLATE else ())


histories = st.lists(any_fault(), max_size=5)


@pytest.mark.parametrize(
    ("new", "from_a", "from_c"),
    [
        (fault(Kind.STOP, "a"), [], ["b", "c", "d", CONTROL_PLANE, OUTSIDE]),
        (fault(Kind.PAUSE, "ab"), [], ["c", "d", CONTROL_PLANE, OUTSIDE]),
        (fault(Kind.ISOLATE, "ab"), ["a", "b"], ["c", "d", CONTROL_PLANE, OUTSIDE]),
        (
            fault(Kind.ISOLATE, "a", ["c", CONTROL_PLANE]),
            ["a", "b", "d", OUTSIDE],
            ["b", "c", "d", CONTROL_PLANE, OUTSIDE],
        ),
    ],
)
def test_what_each_side_still_reaches(new, from_a, from_c):
    faults = combined([new])
    assert (reachable(faults, "a"), reachable(faults, "c")) == (from_a, from_c)


@given(histories)
def test_faults_cut_both_ways_and_add_up_in_any_order(history):
    pairs = cut_pairs(combined(history))
    assert pairs == {(second, first) for first, second in pairs}
    assert pairs == {pair for new in history for pair in cut_pairs(combined([new]))}


@given(histories, any_fault())
def test_repeating_a_fault_changes_nothing(history, new):
    assert combined([*history, new, new]) == combined([*history, new])


@given(histories, st.sets(st.sampled_from(NODES)))
def test_healing_leaves_the_other_nodes_as_they_were(history, healed):
    before = combined(history)
    after = before.healed(healed)
    others = set(SIDES) - healed
    assert after.sides().isdisjoint(healed)
    for pair in product(others, others):
        assert after.is_cut(*pair) == before.is_cut(*pair)
    assert after.networks.keys() == after.sides() - {CONTROL_PLANE}
    assert after.healed(NODES) == NodeFaults()


def test_stopping_a_paused_node_ends_its_pause():
    faults = combined([fault(Kind.PAUSE, "ab"), fault(Kind.STOP, "a")])
    assert [active.describe() for active in faults.faults] == ["b is paused", "a is stopped"]


@given(histories)
def test_a_record_is_one_line_that_parses_to_the_same_faults(history):
    record = node_faults.format(combined(history))
    assert b"\n" not in record
    assert node_faults.parse(record) == combined(history)


@pytest.mark.parametrize(
    "record", [b"", b"[]", b"{}", b'{"faults": [1]}', b'{"faults": [], "networks": 1}', b"\xff"]
)
def test_a_damaged_record_is_a_value_error(record):
    with pytest.raises(ValueError, match=r"record|Expecting|decode"):
        node_faults.parse(record)
