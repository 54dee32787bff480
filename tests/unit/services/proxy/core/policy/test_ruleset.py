"""The kernel can apply the messages of the policy table in their order."""

import pytest

from pybernetes.services.proxy.core import nft
from pybernetes.services.proxy.core.policy import ruleset
from pybernetes.services.proxy.core.table import Backend, Front
from tests.support.network_policies import PODS, app, policy

from .test_policies import DB, WEB, cluster

FRONT = Front("10.96.0.9", 80)


@pytest.fixture
def state():
    rules = [
        {"ports": [{"port": "sql"}, {"port": 80, "endPort": 90}]},
        {"from": [{"podSelector": {}}]},
    ]
    state = cluster(policy("db", app("db"), ingress=rules))
    state.put_route(FRONT, (Backend(DB, 80), Backend(WEB, 80)))
    state.compile_fronts()
    return state


@pytest.mark.parametrize("bridge", ["", "pyb0"])
def test_sets_are_defined_and_filled_before_the_table_filters(state, bridge):
    elements = state.compiler.elements.counts
    defined = set()
    filled = set()
    for kind, _, content in ruleset.creation("t", PODS, state.compiler.layout, elements, bridge):
        if kind == nft.NEW_SET:
            defined.add(content[2])
        elif kind == nft.NEW_ELEMENTS:
            assert content[2] in defined
            filled.add(content[2])
        elif kind == nft.NEW_CHAIN and content[3] == "prerouting":
            break
    assert len(filled) == len({name for name, _, _ in elements})


def test_an_update_removes_old_elements_before_it_adds_new_ones(state):
    state.compiler.elements.take_changes()
    state.put_route(FRONT, (Backend(WEB, 80),))
    state.compile_fronts()
    messages = ruleset.update("t", PODS, None, state.compiler.elements.take_changes())
    kinds = [kind for kind, _, _ in messages]
    assert kinds == [ruleset.DELETE_ELEMENTS] * 2 + [nft.NEW_ELEMENTS]
