"""HTTP/1.1 through the gateway, byte for byte: forwarding, framing, streaming and limits."""

import asyncio
import select
import socket

import pytest

from pybernetes.component.metrics import exposition
from pybernetes.services.proxy.core.gateway.model import HeaderChanges, Redirect, Target
from pybernetes.services.proxy.gateway.tcp import has_peer_closed
from tests.support.gateway_lab import GET, OK, Lab, Wire, gateway_lab, rule, target
from tests.support.waiting import eventually

pytestmark = pytest.mark.quick

POST = b"POST / HTTP/1.1\r\nHost: shop\r\n"
CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"
UPGRADE = b"GET /ws HTTP/1.1\r\nHost: shop\r\nConnection: Upgrade\r\nUpgrade: %b\r\n\r\n"
SWITCHED = b"HTTP/1.1 101 Switching\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
MEGABYTE = bytes(1 << 20)


async def test_hop_by_hop_and_forwarding_headers_are_replaced(lab: Lab) -> None:
    backend = await lab.backend()
    client = await lab.client(
        b"GET /a/../b//c?x=/../%2e HTTP/1.1\r\nHost: Shop:8080\r\nConnection: x-hop, x-real-ip\r\n"
        b"X-Hop: 1\r\nKeep-Alive: 5\r\nX-Forwarded-For: 6.6.6.6\r\nX_Forwarded_Proto: https\r\n"
        b"Forwarded: for=6.6.6.6\r\nX-Kept: a\r\nx-kept: b\r\n\r\n"
    )
    wire, head, _ = await backend.request()
    assert head == [
        "GET /b/c?x=/../%2e HTTP/1.1",
        "Host: Shop:8080",
        "X-Kept: a",
        "x-kept: b",
        "X-Forwarded-For: 127.0.0.1",
        "X-Forwarded-Host: Shop:8080",
        "X-Forwarded-Port: 8080",
        "X-Forwarded-Proto: http",
        "X-Real-IP: 127.0.0.1",
    ]
    cookies = "Set-Cookie: a=1", "Set-Cookie: b=2"
    wire.send(b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 201 Created\r\n")
    wire.send("\r\n".join(cookies).encode() + b"\r\nKeep-Alive: 5\r\nContent-Length: 1\r\n\r\n!")
    assert await client.head() == ["HTTP/1.1 103 Early Hints", "Link: </a>"]
    assert await client.message() == (["HTTP/1.1 201 Created", *cookies, "Content-Length: 1"], b"!")


async def test_pipelined_requests_share_one_backend_connection_and_stay_in_order(lab: Lab) -> None:
    lab.serve(rule("/closed", status=403), rule())
    backend = await lab.backend()
    closed = b"POST /closed HTTP/1.1\r\nHost: shop\r\nContent-Length: %d\r\n\r\n%b"
    client = await lab.client(
        GET.replace(b"GET", b"HEAD")
        + closed % (len(GET), GET)
        + (POST + CHUNKED + b"1\r\na\r\n0\r\nSum: 1\r\nHost: other\r\n\r\n")
        + GET
    )
    wire, head, _ = await backend.request()
    assert head[0] == "HEAD / HTTP/1.1"
    wire.send(OK[:-2])
    head, body = await wire.message()
    assert (head[0], head[-1], body) == ("POST / HTTP/1.1", "Sum: 1", b"a")
    wire.send(b"HTTP/1.1 200 OK\r\n" + CHUNKED + b"2\r\nhi\r\n0\r\nSum: 2\r\n\r\n")
    await wire.message()
    wire.send(b"HTTP/1.1 304 Not Modified\r\n\r\n")
    assert await client.head() == ["HTTP/1.1 200 OK", "Content-Length: 2"]
    assert await client.status() == 403
    head, body = await client.message()
    assert (head[-1], body) == ("Sum: 2", b"hi")
    assert await client.head() == ["HTTP/1.1 304 Not Modified"]
    metrics = exposition(lab.server.metrics()).decode()
    assert 'requests_total{code="200",route="Ingress default/shop"} 2.0' in metrics
    assert 'requests_total{code="403",route="Ingress default/shop"} 1.0' in metrics
    assert 'duration_seconds_count{route="Ingress default/shop"} 4.0' in metrics
    lab.serve()
    assert b"default/shop" not in exposition(lab.server.metrics())


@pytest.mark.parametrize("farewell", [b"", b"HTTP/1.1 408 Timeout\r\nContent-Length: 0\r\n\r\n"])
async def test_a_post_survives_a_pooled_connection_that_ends_as_it_arrives(
    lab: Lab, farewell: bytes
) -> None:
    backend = await lab.backend()
    client = await lab.client(GET)
    pooled, _, _ = await backend.request()
    pooled.send(OK)
    assert await client.status() == 200
    client.send(b"POST / HTTP/1.1\r\nHost: shop\r\nContent-Length: 4\r\n\r\nonce")
    with pooled.writer.get_extra_info("socket").dup() as sock:  # the transport would act later
        sock.send(farewell)
        sock.shutdown(socket.SHUT_WR)
    fresh, _, body = await backend.request()
    fresh.send(OK)
    assert (body, await client.status(), await pooled.rest()) == (b"once", 200, b"")


async def test_a_response_before_the_end_of_an_upload_closes_cleanly(
    lab: Lab, caplog: pytest.LogCaptureFixture
) -> None:
    backend = await lab.backend()
    client = await lab.client(
        b"POST / HTTP/1.1\r\nHost: shop\r\nConnection: close\r\nContent-Length: 9\r\n\r\nabc"
    )
    wire = await backend.accepted.get()
    await wire.head()
    wire.send(OK)
    assert (await client.status(), await client.rest(), caplog.text) == (200, b"", "")


@pytest.mark.parametrize("path", [b"/", b"/closed"])
async def test_the_gateway_closes_before_the_client_can(lab: Lab, path: bytes) -> None:
    lab.serve(rule("/closed", status=403), rule())
    backend = await lab.backend()
    client = await lab.client(b"GET %b HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n" % path)
    client.writer.transport.pause_reading()
    sock = client.writer.get_extra_info("socket")
    if path == b"/":
        (await backend.request())[0].send(OK)
    while not select.select([sock], [], [], 0)[0]:  # noqa: ASYNC110 (checks in every iteration)
        await asyncio.sleep(0)
    assert has_peer_closed(sock)
    client.writer.transport.resume_reading()
    assert await client.status() == (200 if path == b"/" else 403)


async def test_a_long_pipeline_is_served_completely(lab: Lab) -> None:
    lab.serve()
    client = await lab.client(GET * 3_000 + GET[:-2] + b"Connection: close\r\n\r\n")
    assert (await client.rest()).count(b"HTTP/1.1 404") == 3_001


async def test_close_delimited_response_bodies_are_forwarded(lab: Lab) -> None:
    backend = await lab.backend()
    for request, expected in (
        (GET, b"HTTP/1.1 200 OK\r\n" + CHUNKED + b"2\r\nhi\r\n0\r\n\r\n"),
        (b"GET / HTTP/1.0\r\n\r\n", b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nhi"),
    ):
        client = await lab.client(request)
        wire, _, _ = await backend.request()
        wire.send(b"HTTP/1.0 200 OK\r\n\r\nhi")
        wire.writer.close()
        assert await client.reader.readexactly(len(expected)) == expected
    assert await client.rest() == b""


async def test_malformed_requests_get_an_error_and_never_reach_a_backend(lab: Lab) -> None:
    backend = await lab.backend()
    for request, status in (
        (POST + b"Content-Length: 4\r\n" + CHUNKED + b"0\r\n\r\n", 400),
        (POST + b"Content-Length: 0\r\nContent-Length: 1\r\n\r\n", 400),
        (POST + CHUNKED + b"zz\r\n", 400),
        (b"GET / HTTP/1.1\r\n\r\n", 400),
        (b"\x16\x03\x01\x02\x00\x01", 400),
        (POST + b"Large: " + bytes(70_000).replace(b"\0", b"x"), 431),
    ):
        client = await lab.client(request + GET)
        assert await client.status() == status
        assert await client.rest() == b""
    assert backend.accepted.empty()


async def test_malformed_later_chunk_closes_the_backend_connection(lab: Lab) -> None:
    backend = await lab.backend()
    client = await lab.client(POST + CHUNKED + b"1\r\na\r\n")
    wire = await backend.accepted.get()
    await wire.head()
    client.send(b"1\r\nbb\r\n0\r\n\r\n")
    assert await client.status() == 400
    assert await wire.rest() == b"1\r\na\r\n"


async def test_malformed_backend_responses_return_502_or_are_aborted(lab: Lab) -> None:
    backend = await lab.backend()
    client = await lab.client()
    for response in (b"SSH-2.0\r\n", OK.replace(b"\r\n\r\n", b"\r\n" + CHUNKED), SWITCHED):
        client.send(GET)
        (await backend.request())[0].send(response)
        assert await client.status() == 502
    client.send(GET)
    wire, _, _ = await backend.request()
    wire.send(OK + OK.replace(b"200", b"418"))  # the second response must not reach another client
    assert await client.status() == 200
    client.send(GET)
    wire, _, _ = await backend.request()
    wire.send(b"HTTP/1.1 200 OK\r\n" + CHUNKED + b"2\r\nhi\r\n")
    wire.writer.close()
    assert (await client.rest()).endswith(b"\r\n\r\n2\r\nhi\r\n")


async def test_expect_100_continue_is_handled_and_the_body_limit_is_enforced(lab: Lab) -> None:
    lab.serve(rule(body_bytes_max=4))
    backend = await lab.backend()
    client = await lab.client(POST + b"Expect: 100-continue\r\nContent-Length: 4\r\n\r\n")
    assert await client.head() == ["HTTP/1.1 100 Continue"]
    client.send(b"four")
    wire, _, body = await backend.request()
    wire.send(OK)
    assert (body, await client.status()) == (b"four", 200)
    client.send(POST + CHUNKED + b"4\r\nfour\r\n")
    await wire.head()
    client.send(b"1\r\n!\r\n0\r\n\r\n")
    assert await client.status() == 413
    client.send(POST + b"Content-Length: %d\r\n\r\n%b" % (len(MEGABYTE), MEGABYTE))
    assert await client.status() == 413
    client.send(POST + b"Expect: 100-continue\r\nContent-Length: 5\r\n\r\n")
    assert await client.status() == 413
    assert await client.rest() == b""


async def fill(wire: Wire) -> int:
    """Write until the receiver stops reading; return the number of bytes."""
    for count in range(1, 64):
        wire.send(MEGABYTE)
        try:
            await asyncio.wait_for(wire.writer.drain(), 0.1)
        except TimeoutError:
            return count * len(MEGABYTE)
    raise AssertionError("the gateway buffers without a limit")


async def test_backpressure_applies_in_both_directions(lab: Lab) -> None:
    backend = await lab.backend()
    length = b"Content-Length: %d\r\n\r\n" % (1 << 40)
    client = await lab.client(POST + length)
    wire = await backend.accepted.get()
    await wire.head()
    wire.send(b"HTTP/1.1 200 OK\r\n" + length)
    await client.head()
    for sender, receiver in ((client, wire), (wire, client)):
        size = await fill(sender)
        assert len(await receiver.reader.readexactly(size)) == size
    client.writer.close()
    assert await wire.rest() == b""


async def test_client_disconnect_is_detected_while_reading_is_paused(lab: Lab) -> None:
    backend = await lab.backend()
    client = await lab.client(GET + bytes(70_000))
    wire, _, _ = await backend.request()
    client.writer.close()
    assert await wire.rest() == b""


async def test_a_websocket_is_tunnelled_but_an_upgrade_to_http2_is_not(lab: Lab) -> None:
    backend = await lab.backend()
    client = await lab.client(UPGRADE % b"h2c")
    wire, head, _ = await backend.request()
    assert not [line for line in head if "pgrade" in line]
    wire.send(OK)
    assert await client.status() == 200
    client.send(UPGRADE % b"websocket" + b"early")
    assert (await wire.head())[-2:] == ["Connection: Upgrade", "Upgrade: websocket"]
    wire.send(SWITCHED + b"hello")
    assert (await client.head())[-1] == "Upgrade: websocket"
    assert await wire.reader.readexactly(5) == b"early"
    size = await fill(client)
    client.writer.write_eof()
    assert len(await wire.rest()) == size
    wire.send(b", bye")
    wire.writer.close()
    assert await client.rest() == b"hello, bye"


async def test_route_filters_and_fixed_responses_are_applied(lab: Lab) -> None:
    changes = HeaderChanges(set=(("A", "2"),), add=(("B", "2"),), remove=("c",))
    lab.serve(
        rule("/moved", redirect=Redirect(status=308, scheme="https")),
        rule("/invalid", targets=(Target(service=None),)),
        rule("/empty", targets=(target("empty"),)),
        rule("/changed", response_headers=changes, mirrors=((target("copy"), 1.0),)),
    )
    backend = await lab.backend()
    mirror = await lab.backend("copy")
    client = await lab.client(GET.replace(b"/ ", b"/moved?a=b "))
    assert (await client.head())[1] == "Location: https://shop/moved?a=b"
    for path, status in ((b"/invalid ", 500), (b"/empty ", 503), (b"/other ", 404)):
        client.send(GET.replace(b"/ ", path))
        assert await client.status() == status
    client.send(POST.replace(b"/ ", b"/changed ") + CHUNKED + b"2\r\nhi\r\n")
    wire = await backend.accepted.get()
    await wire.head()
    client.send(b"1\r\n!\r\n0\r\n\r\n")
    assert (await mirror.request())[2] == b"hi!"  # and the mirror never responds
    wire.send(b"HTTP/1.1 204 No Content\r\na: 1\r\nb: 1\r\nC: 1\r\n\r\n")
    assert (await client.head())[1:] == ["b: 1", "A: 2", "B: 2"]


@pytest.mark.parametrize("timeout", ["request_timeout_s", "read_timeout_s"])
async def test_unresponsive_backend_causes_a_504(lab: Lab, timeout: str) -> None:
    lab.serve(rule(**{timeout: 0.05}))
    await lab.backend()
    assert await (await lab.client(GET)).status() == 504


async def test_backend_that_stops_reading_causes_a_504(lab: Lab) -> None:
    warnings = []
    lab.server.on_warning(warnings.append)
    lab.serve(rule(send_timeout_s=0.05))
    await lab.backend()
    client = await lab.client(POST + b"Content-Length: %d\r\n\r\n" % (1 << 40) + MEGABYTE * 32)
    assert await client.status() == 504
    (warning,) = warnings
    assert warning.message.endswith("/proxy-send-timeout.")


async def test_slow_and_idle_clients_are_disconnected() -> None:
    async with gateway_lab(head_s=0.05) as lab:
        lab.serve(rule())
        assert await (await lab.client(GET[:-2])).status() == 408
    async with gateway_lab(idle_s=0.05) as lab:
        lab.serve(rule())
        assert await (await lab.client()).rest() == b""
    async with gateway_lab(stall_s=0.05) as lab:
        lab.serve(rule())
        backend = await lab.backend()
        await lab.client(GET)
        wire, _, _ = await backend.request()
        wire.send(b"HTTP/1.1 200 OK\r\n\r\n" + MEGABYTE * 32)
        assert await wire.rest() == b""
        assert await (await lab.client(POST + b"Content-Length: 1\r\n\r\n")).status() == 408


async def test_connections_beyond_the_limit_are_closed() -> None:
    async with gateway_lab(connections_max=1) as lab:
        lab.serve()
        first = await lab.client(GET)
        assert await first.status() == 404
        assert await (await lab.client(GET)).rest() == b""
        first.writer.close()
        await eventually(lambda: b"gateway_connections 0.0" in exposition(lab.server.metrics()))
        assert await (await lab.client(GET)).status() == 404
