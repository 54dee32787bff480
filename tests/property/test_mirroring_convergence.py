"""Mirrored EndpointSlices converge despite faults."""

from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.core_v1 import Endpoints, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.networking import mirroring
from tests.support.controller_world import Faults, Loop, View, World


def mirror(view: View, service: Service) -> Iterator[Action]:
    slices = tuple(view.all(EndpointSlice))
    source = view.get(Endpoints, service.metadata.name)
    return mirroring.reconcile(mirroring.Observed(service, source, slices))


def world_of(subsets: list[Any]) -> World:
    world = World((Loop(Service, mirror),))
    world.create(Service, {"metadata": {"name": "db"}, "spec": {}})
    world.create(Endpoints, {"metadata": {"name": "db"}, "subsets": subsets})
    return world


SUBSETS = st.lists(
    st.builds(
        lambda ips, port: {"addresses": [{"ip": ip} for ip in ips], "ports": [{"port": port}]},
        st.lists(st.sampled_from(["10.0.0.1", "10.0.0.2", "fd00::1"]), min_size=1, unique=True),
        st.integers(80, 82),
    ),
    max_size=3,
)
EDITS = st.lists(
    st.one_of(
        SUBSETS.map(lambda subsets: (Endpoints, {"subsets": subsets})),
        st.sampled_from([{"app": "db"}, None]).map(
            lambda selector: (Service, {"spec": {"selector": selector}})
        ),
    ),
    max_size=4,
)
FAULTS = st.builds(
    Faults,
    st.lists(st.integers(0, 3), max_size=20),
    st.lists(st.integers(0, 4), max_size=40),
)


@pytest.mark.core
@settings(max_examples=100, deadline=None)
@given(SUBSETS, EDITS, FAULTS)
def test_mirrored_slices_converge_despite_faults(
    subsets: list[Any], edits: list[tuple[type[Any], Any]], faults: Faults
) -> None:
    world = world_of(subsets)
    for kind, edit in edits:
        world.edit(kind, "db", edit)
        world.round(faults)
    world.settle(faults)
    world.settle()
    assert world.round() == 0
    expected = {
        (subset.ports[0].port, address.ip)
        for subset in world.one(Endpoints, "db").subsets
        for address in subset.addresses
        if not world.one(Service, "db").spec.selector
    }
    assert sorted(expected) == sorted(
        (each.ports[0].port, *endpoint.addresses)
        for each in world.all(EndpointSlice)
        for endpoint in each.endpoints
    )
