"""Ingress annotations that need work for each request, from the Ingress to the backend."""

import asyncio
import base64

import msgspec
import pytest

from pybernetes.api.networking_v1 import Ingress
from pybernetes.machinery.resource import Json
from pybernetes.services.proxy.core.gateway import model
from pybernetes.services.proxy.core.routes.ingress import compile_ingress, merge
from tests.support.gateway_lab import OK, Lab, ScriptedBackend, Wire, certificate, rule
from tests.support.local_cluster import run
from tests.support.own_network import own_network
from tests.support.routes import FakeCluster, ingress, ingress_path

USERS = {"auth": b"ann:$apr1$r31.abc/$YyudBzeVXRB6u62N81Mq60"}
BASIC = {"auth-type": "basic", "auth-secret": "users", "auth-realm": "Staff"}
AUTH_URL = {"auth-url": "http://web-auth.default.svc.cluster.local/check?h=$host"}


def serve(lab: Lab, nginx: Json, *others: Json, main_path: str = "/") -> None:
    compiled = []
    for tree in (ingress("shop", "shop", ingress_path(main_path), nginx=nginx), *others):
        tree["metadata"]["namespace"] = "default"
        obj = msgspec.convert(tree, Ingress)
        compiled.append(compile_ingress(obj, FakeCluster(), lambda *_: USERS))
        assert compiled[-1].problems == ()
    (http, _), _ = merge(compiled, certificate("shop"))
    lab.listen(*http.listeners)


def message(*headers: str, line: str = "GET /a?b=c") -> bytes:
    return "\r\n".join((f"{line} HTTP/1.1", "Host: shop", *headers, "", "")).encode()


def login(text: str) -> str:
    return f"Authorization: Basic {base64.b64encode(text.encode()).decode()}"


async def reply(backend: ScriptedBackend, status: int = 200, *headers: str) -> list[str]:
    """Respond to the next request, and return its head."""
    wire, head, _ = await backend.request()
    lines = (f"HTTP/1.1 {status} X", "Content-Length: 0", "Connection: close", *headers, "", "")
    wire.send("\r\n".join(lines).encode())
    return head


async def status_of(lab: Lab, *headers: str) -> int:
    return await (await lab.client(message(*headers))).status()


@pytest.mark.parametrize(
    ("nginx", "status"),
    [
        ({"allowlist-source-range": "10.0.0.0/8, 127.0.0.1"}, 503),
        ({"whitelist-source-range": "10.0.0.0/8,::/0"}, 403),
        ({"allowlist-source-range": "0.0.0.0/0", "denylist-source-range": "127.0.0.0/8"}, 403),
        ({"allowlist-source-range": "127.0.0.1", **BASIC}, 401),
        ({"allowlist-source-range": "127.0.0.1", "satisfy": "any", **BASIC}, 503),
        ({"allowlist-source-range": "10.0.0.1", "satisfy": "any", **BASIC}, 401),
        ({"denylist-source-range": "10.0.0.1", "satisfy": "any", **BASIC}, 401),
    ],
)
async def test_source_ranges_decide_by_the_connection(lab: Lab, nginx: Json, status: int) -> None:
    """The Service has no endpoints, so an admitted request gets 503."""
    serve(lab, nginx)
    assert await status_of(lab, "X-Forwarded-For: 10.0.0.1") == status


async def test_basic_auth_checks_each_request_and_hides_the_password(lab: Lab) -> None:
    backend = await lab.backend()
    serve(lab, BASIC)
    good = message(login("ann:correct horse battery"))
    client = await lab.client(message() + good + message(login("ann:x")) + good)
    for _ in range(2):
        assert 'WWW-Authenticate: Basic realm="Staff"' in (await client.message())[0]
        assert "Authorization" not in "".join(await reply(backend))
        assert await client.status() == 200
    assert await status_of(lab, login("bob:correct horse battery")) == 401
    assert await status_of(lab, "Authorization: Basic é") == 401


async def test_auth_server_decides_and_names_the_user(lab: Lab) -> None:
    backend = await lab.backend()
    auth = await lab.backend("web-auth")
    snippet = "proxy_set_header X-Forwarded-Method $request_method;"
    serve(lab, AUTH_URL | {"auth-response-headers": "X-User, X-Role", "auth-snippet": snippet})
    body = b"x" * 300_000
    claimed = ("X-User: root", "X_Role: admin", "X-Original-URL: http://shop/public")
    client = await lab.client(message(*claimed, f"Content-Length: {len(body)}", line="PUT /a?b=c"))
    client.send(body)
    asked = await reply(auth, 202, "X-User: ann", "Set-Cookie: s=2")
    assert asked[:2] == ["GET /check?h=shop HTTP/1.1", "Host: web-auth.default.svc.cluster.local"]
    assert [x for x in asked if "-url" in x.lower()] == ["x-original-url: http://shop/a?b=c"]
    assert {"x-forwarded-method: PUT", "X-Real-IP: 127.0.0.1"} <= set(asked)
    wire, head, received = await backend.request()
    assert ([x for x in head if "User" in x or "Role" in x], received) == (["X-User: ann"], body)
    wire.send(OK)
    assert "Set-Cookie: s=2" in (await client.message())[0]


@pytest.mark.parametrize(("given", "expected"), [(401, 401), (403, 403), (302, 500), (503, 500)])
async def test_auth_server_refuses(lab: Lab, given: int, expected: int) -> None:
    auth = await lab.backend("web-auth")
    serve(lab, AUTH_URL)
    client = await lab.client(message())
    await reply(auth, given)
    assert await client.status() == expected


async def test_missing_auth_server_refuses_a_grpc_call(lab: Lab) -> None:
    serve(lab, AUTH_URL)
    head, _ = await (await lab.client(message("Content-Type: application/grpc"))).message()
    assert "grpc-message: the request to auth-url got the status 503" in head


async def test_client_that_leaves_cancels_the_request_to_the_auth_server(lab: Lab) -> None:
    auth = await lab.backend("web-auth")
    serve(lab, AUTH_URL)
    client = await lab.client(message())
    wire, _, _ = await auth.request()
    client.writer.close()
    assert await wire.rest() == b""


async def test_auth_url_on_the_same_host_is_served_by_its_ingress(lab: Lab) -> None:
    auth = await lab.backend("web-auth")
    nginx = {"auth-url": "https://$host/oauth2/auth", "auth-signin": "https://$host/oauth2/start"}
    serve(lab, nginx)
    assert await status_of(lab) == 500
    serve(lab, nginx, ingress("login", "shop", ingress_path("/oauth2", "web-auth")))
    client = await lab.client(message())
    assert (await reply(auth, 401))[0] == "GET /oauth2/auth HTTP/1.1"
    location = "Location: https://shop/oauth2/start?rd=http://shop%2Fa%3Fb%3Dc"
    assert location in (await client.message())[0]


@pytest.mark.parametrize("url", ["https://$host/oauth2/auth", "http://login.localhost/auth"])
async def test_auth_request_is_answered_by_no_other_host_or_default_backend(
    lab: Lab, url: str
) -> None:
    site = await lab.backend("web-2")
    path = ingress_path("/", "web-2")
    others = [ingress(name, host, path) for name, host in (("any", ""), ("all", "*.localhost"))]
    fallback = ingress("z", "shop", ingress_path("/z"), defaultBackend=path["backend"])
    serve(
        lab,
        {},
        *others,
        fallback,
        ingress("app", "shop", ingress_path("/a"), nginx={"auth-url": url}),
        main_path="/b",
    )
    head, body = await (await lab.client(message())).message()
    assert (head[0].split()[1], b"no Ingress has a rule for" in body) == ("500", True)
    assert site.accepted.empty()


async def test_external_names_do_not_reach_the_loopback_interface(lab: Lab) -> None:
    server = await lab.backend("")
    target = model.Target(service=model.ExternalRef("127.1", server.port))
    lab.serve(rule(targets=(target,), policy=model.Policy()))
    assert b"127.1 is a loopback" in (await (await lab.client(message())).message())[1]
    serve(lab, {"auth-url": f"http://127.1:{server.port}/"})
    assert b"127.1 is a loopback" in (await (await lab.client(message())).message())[1]
    assert server.accepted.empty()


@pytest.mark.needs("root", "ip")
async def test_an_external_name_is_forwarded_to_with_the_clients_host_header(lab: Lab) -> None:
    address = "192.0.2.1"
    # Start the resolver's threads here, or they would stay in the namespace.
    await asyncio.get_running_loop().getaddrinfo(address, 80)
    lab.server.apply("test", [])
    with own_network():
        run("ip", "link", "set", "lo", "up")
        run("ip", "address", "add", address, "dev", "lo")
        server = await lab.backend("", host=address)
        target = model.Target(service=model.ExternalRef(address, server.port))
        lab.serve(rule(targets=(target,), policy=model.Policy()))
        client = await lab.client(message())
        head = await reply(server, 201)
        assert (head[0], "Host: shop" in head) == ("GET /a?b=c HTTP/1.1", True)
        assert await client.status() == 201


async def test_cors_preflight_needs_no_login_and_errors_have_the_headers(lab: Lab) -> None:
    serve(lab, BASIC | {"enable-cors": "true"})
    client = await lab.client(message(line="OPTIONS /") + message())
    for status in ("204", "401"):
        head, _ = await client.message()
        assert (head[0].split()[1], "Access-Control-Allow-Origin: *" in head) == (status, True)


async def cookies_of(client: Wire) -> list[str]:
    return [x[12:] for x in (await client.message())[0] if x.startswith("Set-Cookie: ")]


async def test_cookie_keeps_a_client_on_its_endpoint_even_of_a_canary(lab: Lab) -> None:
    stable = await lab.backend()
    first = await lab.backend("web-2")
    second = await lab.backend("")
    nginx = {"canary": "true", "canary-by-header": "Trial"}
    canary = ingress("trial", "shop", ingress_path("/", "web-2"), nginx=nginx)
    serve(lab, {"affinity": "cookie", "session-cookie-max-age": "60"}, canary)
    client = await lab.client(message("Trial: always"))
    await reply(first)
    cookie, *attributes = (await cookies_of(client))[0].split("; ")
    assert attributes == ["Path=/", "Max-Age=60", "HttpOnly"]
    await lab.endpoints("web-2", first.port, second.port)
    for _ in range(8):
        client.send(message(f"Cookie: {cookie}"))
        await reply(first)
        assert await cookies_of(client) == []
    await lab.endpoints("web-2")
    client.send(message(f"Cookie: {cookie}", "Trial: always"))
    await reply(stable)
    assert len(await cookies_of(client)) == 1
