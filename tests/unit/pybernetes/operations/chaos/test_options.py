"""The flags of `pybernetes chaos`, and the nodes that they select."""

import re
import shlex

import pytest

from pybernetes.api.core_v1 import Node, NodeCondition, NodeStatus
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.cli.chaos import options_of
from pybernetes.cli.main import build_parser
from pybernetes.cluster.spec import ClusterError
from pybernetes.contracts.node_faults import Fault, Kind, NodeFaults
from pybernetes.operations.chaos.nodes import candidates
from pybernetes.operations.chaos.options import Options, format_flags, validate


def parse(flags: str) -> Options:
    return options_of(build_parser(["chaos"]).parse_args(["chaos", *shlex.split(flags)]))


def test_the_printed_flags_give_the_same_run():
    options = parse(
        "--seconds 12.25 --faults kill,stop,kill-pod --targets proxy --nodes a,b --nodes-at-once 2"
        " --node-seconds 1,2.5 --pods 'app in (a,b)' -n shop --url 'http://a/?b&c' --max-failed 0"
        """ --max-outage 0 --check 'test "$(ls)"' --check-timeout 5"""
    )
    validate(options)
    assert parse(format_flags(options)) == options


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("--max-failed 0", "--max-failed needs --url"),
        ("--max-outage 0", "--max-outage needs --url"),
        ("--url u --max-outage nan", "--max-outage: Invalid value: nan"),
        ("--url u --max-failed -1", "--max-failed: Invalid value: -1"),
        ("--check ''", "--check: Required value"),
        ("--check-timeout 5", "--check-timeout needs --check"),
        ("--check true --check-timeout 0", "--check-timeout: Invalid value: 0"),
        ("--pods a=b", "--pods needs kill-pod in --faults"),
        ("--faults kill-pod", "needs a label selector"),
        ("--faults kill-pod --pods 'a in'", "--pods: "),
        ("--nodes a", "--nodes needs a node fault"),
        ("--faults stop --targets node-1", "nodes are chosen with --nodes"),
        ("--faults stop --node-seconds 3,61", "61: must not exceed --seconds"),
    ],
)
def test_an_invalid_or_ineffective_flag_is_an_error(flags, message):
    with pytest.raises(ClusterError, match=re.escape(message)):
        validate(parse(flags))


def node(name: str, ready: str = "True") -> Node:
    status = NodeStatus(conditions=(NodeCondition(type="Ready", status=ready),))
    return Node(metadata=ObjectMeta(name=name), status=status)


NODES = (node("b"), node("a"), node("dead", "Unknown"), node("cut"), node("peer"))
ACTIVE = NodeFaults((Fault(Kind.ISOLATE, frozenset({"cut"}), frozenset({"peer"})),))


def test_only_healthy_nodes_fail_and_the_last_one_only_on_request():
    assert candidates(NODES, ACTIVE, named=(), at_once=None) == ("a", "b")
    assert candidates(NODES, ACTIVE, named=("a",), at_once=None) == ("a",)
    assert candidates(NODES[1:], ACTIVE, named=(), at_once=1) == ("a",)
    with pytest.raises(ClusterError, match="a is the only healthy node"):
        candidates(NODES[1:], ACTIVE, named=(), at_once=None)


@pytest.mark.parametrize(
    ("named", "at_once", "message"),
    [
        (("c",), None, "the cluster has no node c"),
        (("a", "peer"), None, "part of a fault already: peer"),
        ((), 3, "must be 1 to 2"),
    ],
)
def test_a_choice_of_nodes_that_cannot_be_met_is_an_error(named, at_once, message):
    with pytest.raises(ClusterError, match=message):
        candidates(NODES, ACTIVE, named=named, at_once=at_once)
