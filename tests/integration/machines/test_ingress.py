"""Three control-plane machines serve Ingresses and Gateways, and a worker's pods reach them."""

from contextlib import ExitStack

import pytest

from tests.support import shell_image
from tests.support.machines.clusters import form_cluster, load_on_machines
from tests.support.machines.endpoints import Endpoint
from tests.support.routes import gateway_crd, gateway_object, ingress
from tests.support.waiting import until

from .test_pod_network import DEVICE, balancer_address, create, route_devices, service, start_pod

pytestmark = pytest.mark.timeout(600)

GET_MANAGED_OBJECTS = ("get", "ingresses,gateways,gatewayclasses,httproutes,services", "-A")
VERSIONS = "-o=jsonpath={.items[*].metadata.resourceVersion}"


def gateway(name, port):
    listeners = [{"name": "http", "port": port, "protocol": "HTTP"}]
    return gateway_object("Gateway", name, gatewayClassName="pybernetes", listeners=listeners)


def test_ingress_is_served_by_every_control_plane_machine_and_fails_over(lab):
    servers = [lab.add("one"), lab.add("two"), lab.add("three", subnet=1)]
    one = servers[0]
    worker = lab.add("worker")
    outside = Endpoint.of_machine(lab.add("outside"))
    form_cluster(servers, [worker], "--vxlan=always")
    load_on_machines(shell_image.archive(), *servers, worker)
    until(lambda: route_devices(worker), {each.address: DEVICE for each in servers})
    with ExitStack() as stack:
        # The machines differ in which ports are free.
        for machine, port in ((one, 80), (servers[1], 64_080)):
            listener = stack.enter_context(machine.socket())
            listener.bind(("127.0.0.1", port))
            listener.listen()
        pod = start_pod(stack, one, worker, "worker", worker.data_dir / "nodes" / "node-1")
        create(one, service("web", "worker"), ingress("web", "web.test"))
        addresses = {80: balancer_address(one, "ingress/web")}
        create(one, *map(gateway_crd, ("Gateway", "GatewayClass", "HTTPRoute")))
        one.kubectl("wait", "crd", "--all", "--for=condition=Established")
        rules = [{"backendRefs": [{"name": "web", "port": 80}]}]
        route = gateway_object("HTTPRoute", "web", parentRefs=[{"name": "a"}], rules=rules)
        create(one, gateway("a", 8000), route)
        one.kubectl("wait", "gateway/a", "--for=condition=Programmed")
        create(one, gateway("b", 8000))
        addresses[8000] = balancer_address(one, "service/a-pybernetes")
        one.kubectl("wait", "gateways", "--all", "--for=condition=Programmed")

        def assert_served():
            for port, address in addresses.items():
                until(lambda a=address, p=port: pod.get(a, p), f"worker {pod.address}")
                for each in servers:
                    expected = f"worker {outside.address}"
                    until(lambda a=each.address, p=port: outside.get(a, p), expected)

        assert_served()
        events = (
            "get",
            "events",
            "--field-selector=reason=FailedListen,involvedObject.name=b-pybernetes",
        )
        until(lambda: all(f"{each.address}:8000" in one.kubectl(*events) for each in servers))

        def is_stable():
            before = one.kubectl(*GET_MANAGED_OBJECTS, VERSIONS)
            assert_served()
            return one.kubectl(*GET_MANAGED_OBJECTS, VERSIONS) == before

        until(is_stable)  # proxies that disagree would write forever
        next_hop = worker.run("ip", "route", "get", addresses[80]).split()[2]
        (failed,) = (each for each in servers if each.address == next_hop)
        failed.power_off()
        servers.remove(failed)
        assert_served()
        servers[0].kubectl("delete", "gateway/a")
        for each in servers:  # the port now belongs to Gateway b, which has no route
            until(lambda a=each.address: outside.get(a, 8000), "404")
        until(lambda: addresses[8000] in worker.run("ip", "route", "show", "table", "local"), False)
