"""The Ingress and Gateway API controller in an in-process cluster, with a server as its backend."""

import asyncio
import http.client
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing, suppress
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import Ingress
from pybernetes.client.informer import Informers
from pybernetes.contracts.ingress_ports import LOCALHOST_PORTS
from pybernetes.machinery.resource import Json
from pybernetes.operations.inspection import status
from pybernetes.pytest import Cluster, Clusters, Pyb
from pybernetes.services.proxy.core.routes.addresses import localhost_ports
from pybernetes.services.proxy.core.routes.objects import GROUP
from pybernetes.services.proxy.routes.certificates import self_signed
from pybernetes.services.proxy.routes.lookups import Key, Lookups
from pybernetes.testing.ports import free_port
from tests.support.routes import gateway_crd, gateway_object, ingress, ingress_path
from tests.support.waiting import until

TIMEOUT_S = 60
BACKEND_IP = "127.0.1.1"  # endpoints in 127.0.0.0/24 are invalid
NODE_PORTS = range(32_767, 30_000, -1)


class Echo(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(self.path)))
        self.end_headers()
        self.wfile.write(self.path.encode())

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="module")
def in_process(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake") as cluster:
        yield cluster


@pytest.fixture
def shop(in_process: Cluster) -> Iterator[Pyb]:
    """A namespace whose Service `web` responds with the request's path."""
    with ThreadingHTTPServer((BACKEND_IP, 0), Echo) as server, in_process.namespace() as pyb:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            pyb.apply(*service("web", server.server_port))
            yield pyb
        finally:
            server.shutdown()


def service(name: str, target: int, node_port: int = 0) -> list[Json]:
    subsets = [{"addresses": [{"ip": BACKEND_IP}], "ports": [{"port": target}]}]
    port = {"port": 80, "nodePort": node_port}
    spec = {"ports": [port], "type": "NodePort" if node_port else "ClusterIP"}
    return [
        {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **rest}
        for kind, rest in (("Service", {"spec": spec}), ("Endpoints", {"subsets": subsets}))
    ]


def controller_service(pyb: Pyb) -> Service:
    pyb.settle()
    client = pyb.cluster.run(pyb.cluster.access()).client
    return pyb.cluster.run(client.get(Service, "pybernetes-ingress", "kube-system"))


def patch(pyb: Pyb, obj: Service | Ingress, change: Json, subresource: str = "") -> None:
    client = pyb.cluster.run(pyb.cluster.access()).client
    meta = obj.metadata
    pyb.cluster.run(
        client.patch(type(obj), meta.name, change, meta.namespace, subresource=subresource)
    )


def get(
    port: int, host: str, path: str = "/", ip: str = "127.0.0.1", **headers: str
) -> tuple[int, str]:
    """Return the status, and the Location or else the body."""
    connection = http.client.HTTPConnection(ip, port, timeout=TIMEOUT_S)
    try:
        connection.request("GET", path, headers={"Host": host, **headers})
        response = connection.getresponse()
        return response.status, response.getheader("Location") or response.read().decode()
    finally:
        connection.close()


def certificate_at(port: int, host: str) -> bytes:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with (
        socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as tcp_socket,
        context.wrap_socket(tcp_socket, server_hostname=host) as tls,
    ):
        return ssl.DER_cert_to_PEM_cert(tls.getpeercert(binary_form=True)).encode()


def events(pyb: Pyb, name: str) -> dict[str, str]:
    matching = (each for each in pyb.list("events") if each["involvedObject"]["name"] == name)
    return {each["reason"]: each["message"] for each in matching}


def is_free(port: int) -> bool:
    with suppress(OSError), socket.socket() as sock:
        sock.bind(("127.0.0.1", port))
        return True
    return False


def test_proxy_imports_the_ingress_controller_lazily() -> None:
    code = "import sys, pybernetes.services.proxy.app; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    heavy = ("proxy.routes.controller", "proxy.core.routes", "proxy.gateway", "cryptography")
    assert [name for name in loaded if any(each in name for each in heavy)] == []


@pytest.mark.quick
def test_ingress_is_served_and_its_address_is_reported(shop: Pyb) -> None:
    api = ingress_path("/api/(.*)", type_="ImplementationSpecific")
    shop.apply(
        ingress("shop", "shop.localhost", api, nginx={"rewrite-target": "/$1"}),
        ingress("admin", "admin.localhost", ingress_path("/a"), nginx={"auth-tls-secret": "ca"}),
        ingress("beside", "admin.localhost", ingress_path("/b")),
        ingress("copied", "copied.localhost", ingressClassName="nginx"),
    )
    controller = controller_service(shop)
    port = localhost_ports(controller)[80]
    address = controller.status.load_balancer.ingress[0].ip
    assert get(port, "shop.localhost", "/api/cart?id=1") == (200, "/cart?id=1")
    assert [get(port, "admin.localhost", each)[0] for each in ("/a", "/b")] == [403, 403]
    assert get(port, "copied.localhost")[0] == 404
    assert shop.get("ingresses", "shop")["status"]["loadBalancer"]["ingress"] == [{"ip": address}]
    assert "http://shop.localhost" in events(shop, "shop")["Serving"]
    assert "auth-tls-secret" in events(shop, "admin")["UnsupportedAnnotation"]
    assert "/admin applies to the host" in events(shop, "beside")["HostClosed"]
    assert "IngressClassNotFound" in events(shop, "copied")
    assert status.urls(shop.cluster.spec)["Ingress"][0].startswith("http://localhost")

    alias = {"metadata": {"name": "nginx"}, "spec": {"controller": "pybernetes.io/ingress"}}
    shop.apply({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", **alias})
    shop.settle()
    assert get(port, "copied.localhost") == (200, "/")


def test_a_changed_secret_replaces_the_certificate(shop: Pyb) -> None:
    shop.apply(ingress("shop", "shop.localhost", tls=[{"secretName": "tls"}]))
    ports = localhost_ports(controller_service(shop))
    default = certificate_at(ports[443], "shop.localhost")
    assert "not found" in events(shop, "shop")["InvalidSecret"]
    for _ in range(2):
        certificate = self_signed(datetime.now(UTC), ("shop.localhost",))
        data = {"tls.crt": certificate.chain.decode(), "tls.key": certificate.key.decode()}
        secret = {"metadata": {"name": "tls"}, "type": "kubernetes.io/tls", "stringData": data}
        shop.apply({"apiVersion": "v1", "kind": "Secret", **secret})
        shop.settle()
        assert certificate_at(ports[443], "shop.localhost") == certificate.chain
    assert certificate_at(ports[443], "other.localhost") == default
    suffix = "" if ports[443] == 443 else f":{ports[443]}"
    assert get(ports[80], "shop.localhost", "/a") == (308, f"https://shop.localhost{suffix}/a")


def test_basic_auth_follows_its_secret(shop: Pyb) -> None:
    shop.apply(ingress("shop", "shop", nginx={"auth-type": "basic", "auth-secret": "users"}))
    port = localhost_ports(controller_service(shop))[80]

    def status() -> int:
        return get(port, "shop", Authorization="Basic YW5uOm9wZW4=")[0]  # ann:open

    until(lambda: "users of auth-secret not found" in events(shop, "shop").get("InvalidSecret", ""))
    assert status() == 503
    for hashed, expected in (
        ("$apr1$salt$.GqjPUFN/bZBc8acjwZ.4/", 200),
        ("{PLAIN}changed", 401),
        ("$2b$04$dCoWUFZQE9zACB9gpiPPAO3dRqxd3LShK56xwN9KCx3TQfg5GpgSK", 200),
    ):
        secret = {"metadata": {"name": "users"}, "stringData": {"auth": f"ann:{hashed}"}}
        shop.apply({"apiVersion": "v1", "kind": "Secret", **secret})
        until(lambda expected=expected: status() == expected)
    shop.delete("secrets", "users")
    until(lambda: status() == 503)


def test_a_body_over_the_limit_of_the_class_nginx_gets_413_and_an_event(shop: Pyb) -> None:
    upload = ingress("upload", "upload")
    upload["spec"]["ingressClassName"] = "nginx"
    nginx_class = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "IngressClass",
        "metadata": {"name": "nginx"},
        "spec": {"controller": "pybernetes.io/ingress"},
    }
    shop.apply(nginx_class, upload)
    try:
        port = localhost_ports(controller_service(shop))[80]
        until(lambda: get(port, "upload")[0], 200)
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
        with closing(connection):
            headers = {"Host": "upload", "Content-Length": str((1 << 20) + 1)}
            connection.request("POST", "/", headers=headers)
            assert connection.getresponse().status == 413
        until(lambda: "proxy-body-size" in events(shop, "upload").get("BodyTooLarge", ""))
    finally:
        shop.delete("ingressclass", "nginx")


def test_a_name_that_resolves_to_a_forbidden_address_is_reported(shop: Pyb) -> None:
    url = f"http://127.1:{shop.get('endpoints', 'web')['subsets'][0]['ports'][0]['port']}/"
    shop.apply(ingress("far", "far", nginx={"auth-url": url}))
    port = localhost_ports(controller_service(shop))[80]
    until(lambda: get(port, "far")[0], 500)
    message = "127.1 is a loopback, link-local or multicast address"
    until(lambda: events(shop, "far").get("ForbiddenAddress"), message)


def test_ingress_claimed_by_another_controller_is_released(shop: Pyb) -> None:
    shop.apply(*(ingress(each, each) for each in ("claimed", "moved", "kept")))
    port = localhost_ports(controller_service(shop))[80]
    foreign_status = {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}
    patch(shop, shop.get(Ingress, "claimed"), {"status": foreign_status}, "status")
    patch(shop, shop.get(Ingress, "moved"), {"spec": {"ingressClassName": "traefik"}})
    shop.settle()
    assert [get(port, each)[0] for each in ("claimed", "moved", "kept")] == [404, 404, 200]
    assert shop.get("ingresses", "claimed")["status"] == foreign_status
    assert shop.get("ingresses", "moved")["status"] == {"loadBalancer": {}}
    shop.delete("ingresses", "kept")
    shop.settle()
    assert status.urls(shop.cluster.spec) == {}


def test_localhost_port_is_configurable_and_yields_to_a_node_port(shop: Pyb) -> None:
    shop.apply(ingress("shop", "shop"))
    node_port = next(filter(is_free, NODE_PORTS))
    annotations = {LOCALHOST_PORTS: f"80={node_port}"}
    patch(shop, controller_service(shop), {"metadata": {"annotations": annotations}})
    assert localhost_ports(controller_service(shop))[80] == node_port
    assert get(node_port, "shop") == (200, "/")
    target = shop.get("endpoints", "web")["subsets"][0]["ports"][0]["port"]
    shop.apply(*service("traefik", target, node_port=node_port))
    moved = localhost_ports(controller_service(shop))[80]
    assert moved != node_port
    assert get(moved, "shop") == (200, "/")


def test_change_marks_only_dependent_objects_dirty(shop: Pyb) -> None:
    first = ("Ingress", "", "first")
    second = ("Ingress", "", "second")

    async def marked_by_new_service() -> set[Key]:
        client = (await shop.cluster.access()).client
        woken = asyncio.Event()
        async with asyncio.timeout(TIMEOUT_S), asyncio.TaskGroup() as tasks:
            informers = Informers(client, tasks)
            lookups = Lookups(informers, tasks, woken.set)
            informers.start()
            await informers.wait_synced()
            for reader, name in ((first, "new"), (second, "new"), (second, "web")):
                with lookups.reading(reader):  # resets the reader's recorded dependencies
                    lookups.service(shop.namespace, name)
            await client.create(Service, service("new", 80)[0], shop.namespace)
            while lookups.services.get(shop.namespace, "new") is None:
                woken.clear()
                await woken.wait()
            informers.stop()
        return lookups.take("Ingress")

    assert shop.cluster.run(marked_by_new_service()) == {first}


def http_route(name: str, **more: object) -> Json:
    rule = {"backendRefs": [{"name": "web", "port": 80}]}
    spec = {"parentRefs": [{"name": "main"}], "hostnames": [name], "rules": [rule], **more}
    return gateway_object("HTTPRoute", name, "v1beta1", **spec)


def route_reasons(pyb: Pyb, name: str) -> list[str]:
    pyb.settle()
    parents = pyb.get("httproutes", name)["status"]["parents"]
    return [condition["reason"] for each in parents for condition in each["conditions"]]


def test_gateway_api_follows_the_installation_and_removal_of_its_crds(shop: Pyb) -> None:
    """The CRDs are those of an old release: a beta version, and no GRPCRoute or TLSRoute."""
    shop.apply(*(gateway_crd(each, "v1beta1") for each in ("Gateway", "GatewayClass", "HTTPRoute")))
    shop.wait("gatewayclasses", "pybernetes", "Accepted")
    port = free_port()
    listeners = [{"name": "http", "port": port, "protocol": "HTTP"}]
    cross_namespace = {"name": "kubernetes", "namespace": "default", "port": 443}
    shop.apply(
        *service("main-pybernetes", 80),
        http_route("shop.localhost"),
        {**http_route("nonsense"), "spec": "nonsense"},
        http_route("broken", rules="nonsense"),
        http_route("foreign", rules=[{"backendRefs": [cross_namespace]}]),
        gateway_object(
            "Gateway", "main", "v1beta1", gatewayClassName="pybernetes", listeners=listeners
        ),
    )
    assert route_reasons(shop, "shop.localhost") == ["Accepted", "ResolvedRefs"]
    assert route_reasons(shop, "broken") == ["UnsupportedValue", "ResolvedRefs"]
    assert route_reasons(shop, "foreign") == ["Accepted", "RefNotPermitted"]
    programmed = shop.get("gateways", "main")["status"]["conditions"][1]
    assert "main-pybernetes already exists" in programmed["message"]
    shop.delete("services", "main-pybernetes")
    address = shop.wait("gateways", "main", "Programmed")["status"]["addresses"][0]["value"]
    shop.settle()
    local = localhost_ports(shop.get(Service, "main-pybernetes"))[port]
    assert get(port, "shop.localhost", ip=address) == get(local, "shop.localhost") == (200, "/")
    assert get(local, "foreign")[0] == 500

    shop.delete("endpoints", "main-pybernetes")
    shop.settle()
    (subset,) = shop.get("endpoints", "main-pybernetes")["subsets"]
    named_port = {"name": f"tcp-{port}", "port": port, "protocol": "TCP", "appProtocol": "http"}
    assert subset["ports"] == [named_port]
    assert get(port, "shop.localhost", ip=subset["addresses"][0]["ip"]) == (200, "/")
    assert [named_port] in [each["ports"] for each in shop.list("endpointslices")]

    source = {"group": GROUP, "kind": "HTTPRoute", "namespace": shop.namespace}
    spec = {"from": [source], "to": [{"group": "", "kind": "Service"}]}
    grant = gateway_object("ReferenceGrant", "grant", **spec)
    grant["metadata"]["namespace"] = "default"
    shop.apply(gateway_crd("ReferenceGrant"), grant)
    assert route_reasons(shop, "foreign") == ["Accepted", "ResolvedRefs"]
    for plural, name in (("referencegrants", "foreign"), ("gateways", "shop.localhost")):
        shop.delete("customresourcedefinitions", f"{plural}.{GROUP}")
        shop.wait("customresourcedefinitions", f"{plural}.{GROUP}", "delete")
        assert route_reasons(shop, name) == (
            ["Accepted", "RefNotPermitted"] if name == "foreign" else []
        )
    for kind in ("services", "endpoints"):
        assert [each["metadata"]["name"] for each in shop.list(kind)] == ["web"]
    with pytest.raises(ConnectionRefusedError):
        get(port, "shop.localhost", ip=address)
