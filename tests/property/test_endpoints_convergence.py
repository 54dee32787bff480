"""Despite faults, Endpoints and EndpointSlices converge to exactly the ready pods."""

from collections.abc import Iterator

from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.core_v1 import Endpoints, Pod, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.networking import endpoints, endpointslice
from tests.support.controller_world import Faults, Loop, View, World

PODS = range(1, 5)


def reconcile_slices(view: View, service: Service) -> Iterator[Action]:
    slices = tuple(view.all(EndpointSlice))
    return endpointslice.reconcile(
        endpointslice.Observed(service, tuple(view.all(Pod)), slices, {})
    )


def reconcile_endpoints(view: View, service: Service) -> Iterator[Action]:
    existing = view.get(Endpoints, service.metadata.name)
    return endpoints.reconcile(endpoints.Observed(service, existing, tuple(view.all(Pod))))


def no_nodes(_: World) -> int:
    """Do nothing: only the test changes pods."""
    return 0


def world_of() -> World:
    world = World(
        (Loop(Service, reconcile_slices), Loop(Service, reconcile_endpoints)), nodes=no_nodes
    )
    ports = [{"port": 80, "protocol": "TCP"}]
    spec = {"selector": {"app": "web"}, "ports": ports, "clusterIP": "10.96.0.9"}
    world.create(Service, {"metadata": {"name": "web"}, "spec": spec | {"ipFamilies": ["IPv4"]}})
    for number in PODS:
        metadata = {"name": f"web-{number}", "labels": {"app": "web"}}
        spec = {"containers": [{"name": "c", "image": "web"}]}
        world.create(Pod, {"metadata": metadata, "spec": spec})
    return world


def change(world: World, number: int, event: str) -> None:
    pod = world.get(Pod, f"web-{number}")
    if pod is None:
        return
    ips = {"podIP": f"10.0.0.{number}", "podIPs": [{"ip": f"10.0.0.{number}"}]}
    match event:
        case "ready" | "unready":
            world.set_pod_status(pod, phase="Running", ready=event == "ready", **ips)
        case "delete":
            world.delete(Pod, pod.metadata.name)
        case "gone":
            world.delete(Pod, pod.metadata.name)
            if (left := world.get(Pod, pod.metadata.name)) is not None:
                world.finish_termination(left)
        case port:
            world.edit(Service, "web", {"spec": {"ports": [{"port": int(port)}]}})


CHANGES = st.lists(
    st.tuples(
        st.sampled_from(PODS), st.sampled_from(["ready", "unready", "delete", "gone", "81", "82"])
    ),
    max_size=12,
)
FAULTS = st.builds(
    Faults,
    st.lists(st.integers(0, 2), max_size=20),
    st.lists(st.integers(0, 6), max_size=40),
)


@settings(max_examples=100, deadline=None)
@given(CHANGES, FAULTS)
def test_endpoints_converge_to_the_ready_pods(
    changes: list[tuple[int, str]], faults: Faults
) -> None:
    world = world_of()
    for number, event in changes:
        change(world, number, event)
        world.round(faults)
    world.settle()
    assert world.round() == 0
    ready = {
        pod.status.pod_ip for pod in world.all(Pod) if pods.is_active(pod) and pods.is_ready(pod)
    }
    port = world.one(Service, "web").spec.ports[0].port
    published = [(slice_, each) for slice_ in world.all(EndpointSlice) for each in slice_.endpoints]
    assert sorted(ready) == sorted(
        address for _, each in published if each.conditions.ready for address in each.addresses
    )
    assert {each.port for slice_, _ in published for each in slice_.ports} <= {port}
    subsets = world.one(Endpoints, "web").subsets
    assert ready == {address.ip for subset in subsets for address in subset.addresses}
