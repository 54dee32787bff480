"""Outbound connections to third-party servers: proxies, certificate chains, keepalive pings."""

import asyncio
import base64
import os
import random
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, closing, nullcontext, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from pybernetes.cluster.pki import issuer as pki
from pybernetes.component.clock import SystemClock
from pybernetes.component.peer_tls import PeerTls
from pybernetes.component.remote import Remote, RemoteError
from pybernetes.component.rpc import channel as rpc_channel
from pybernetes.component.rpc.transports import Pair
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.core.references import parse
from pybernetes.engine.images.registry import registry_of
from pybernetes.machinery.errors import Unavailable
from pybernetes.services.apiserver.backends.webhooks.client import Webhooks
from tests.support.http_server import Handler, HttpServer

HOST = "outside.test"
"""Only the proxy can resolve this name."""
PROXY_AUTHORIZATION = "Basic " + base64.b64encode("jo:p@ss€".encode()).decode()
HEADERS = 1
SETTINGS = 4
PING = 6
PEM = serialization.Encoding.PEM


class JsonHandler(Handler):
    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if "Proxy-Authorization" in self.headers:
            self.send_error(400, "the proxy's login has reached the destination")
            return
        self.send_response(307 if self.path == "/moved" else 200)
        self.send_header("Location", f"https://127.0.0.1:{self.owner.port}/")
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", "8")
        self.end_headers()
        self.wfile.write(b'{"a": 1}')

    do_POST = do_GET


@pytest.fixture(scope="module")
def chain(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """root.crt signs intermediate.crt, which signs leaf.crt. No CA has a key usage extension."""
    directory = tmp_path_factory.mktemp("chain")
    now = datetime.now(UTC)
    signer = None
    for name in ("root", "intermediate", "leaf"):
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name.from_rfc4514_string(f"CN={name}")
        issuer, signing_key = signer or (subject, key)
        times = now - timedelta(days=1), now + timedelta(days=1)
        builder = x509.CertificateBuilder(issuer, subject, key.public_key(), 1, *times)
        names = [x509.DNSName(HOST), x509.IPAddress(ip_address("127.0.0.1"))]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        builder = builder.add_extension(x509.BasicConstraints(name != "leaf", None), critical=True)
        certificate = builder.sign(signing_key, hashes.SHA256())
        (directory / f"{name}.crt").write_bytes(certificate.public_bytes(PEM))
        signer = subject, key
    private = key.private_bytes(
        PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    pems = [(directory / f"{name}.crt").read_bytes() for name in ("leaf", "intermediate")]
    (directory / "server.pem").write_bytes(b"".join([private, *pems]))
    return directory


def server_context(chain: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(chain / "server.pem")
    return context


@pytest.fixture(scope="module")
def server(chain: Path) -> Iterator[HttpServer]:
    with HttpServer(JsonHandler, server_context(chain)) as running:
        yield running


@pytest.fixture(params=["http", "https"])
async def tunnels(
    request: pytest.FixtureRequest, server: HttpServer, chain: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[list[str]]:
    """Set HTTPS_PROXY to a proxy that forwards to `server`; yield its CONNECT targets."""
    targets: list[str] = []

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            with suppress(OSError):
                while data := await reader.read(1 << 16):
                    writer.write(data)
        finally:
            writer.transport.abort()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        if f"Proxy-Authorization: {PROXY_AUTHORIZATION}\r\n" not in head:
            writer.write(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n")
            await copy(reader, writer)
            return
        targets.append(head.split()[1])
        upstream_reader, upstream_writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
        await asyncio.gather(copy(reader, upstream_writer), copy(upstream_reader, writer))

    tls = server_context(chain) if request.param == "https" else None
    tasks: list[asyncio.Task[None]] = []
    proxy = await asyncio.start_server(
        lambda *streams: tasks.append(asyncio.create_task(serve(*streams))), "127.0.0.1", 0, ssl=tls
    )
    scheme = "https://" if tls else ""
    port = proxy.sockets[0].getsockname()[1]
    monkeypatch.setenv("HTTPS_PROXY", f"{scheme}jo:p%40ss%E2%82%AC@127.0.0.1:{port}")
    monkeypatch.setenv("NO_PROXY", "10.0.0.0/8")
    monkeypatch.setenv("SSL_CERT_FILE", str(chain / "root.crt"))
    async with proxy:
        yield targets
        await asyncio.gather(*tasks)


async def call_remote() -> object:
    remote = Remote(None, 30)
    try:
        # redirects to loopback, which bypasses the proxy
        return await remote.get(f"https://{HOST}/moved", {str: object})
    finally:
        await remote.close()


async def call_webhook() -> object:
    webhooks = Webhooks(None, None, SystemClock(), random.Random(0))
    try:
        return await webhooks.call({"url": f"https://{HOST}/"}, {}, 30)
    finally:
        await webhooks.close()


async def call_registry() -> object:
    async with registry_of(parse(f"{HOST}/app:1"), None, is_insecure=False) as registry:
        return (await registry.manifest("1"))[0]


@pytest.mark.parametrize("send", [call_remote, call_webhook, call_registry])
async def test_requests_go_through_the_proxy(tunnels: list[str], send) -> None:
    assert await send() == {"a": 1}
    assert tunnels == [f"{HOST}:443"]


@pytest.mark.parametrize("send", [call_remote, call_webhook, call_registry])
async def test_proxy_error_names_the_host_and_not_the_password(
    tunnels: list[str], send, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", os.environ["HTTPS_PROXY"].replace("p%40ss", "wrong"))
    with pytest.raises(
        (RemoteError, Unavailable, ImageError), match=f"responded with status 407 for {HOST}:443"
    ) as error:
        await send()
    assert "wrong" not in str(error.value)
    assert tunnels == []


@pytest.mark.parametrize("anchor", ["root", "intermediate", "leaf", "another"])
@pytest.mark.parametrize("has_certificate", [False, True])
async def test_any_certificate_of_the_chain_may_be_the_trust_anchor(
    server: HttpServer, chain: Path, anchor: str, has_certificate: bool, tmp_path: Path
) -> None:
    client_files = pki.issue(pki.make_ca(tmp_path), "client", [], [], tmp_path)
    ca = client_files.ca if anchor == "another" else chain / f"{anchor}.crt"
    pair = client_files.cert.read_bytes(), client_files.key.read_bytes()
    remote = Remote(PeerTls(ca.read_bytes(), pair if has_certificate else None), 30)
    expect_failure = pytest.raises(RemoteError, match="CERTIFICATE_VERIFY_FAILED")
    with expect_failure if anchor == "another" else nullcontext():
        try:
            assert await remote.get(f"https://127.0.0.1:{server.port}/", {"a": int}) == {"a": 1}
        finally:
            await remote.close()


@pytest.mark.parametrize("pair", Pair)
async def test_keepalive_pings_are_sent_only_to_pybernetes_servers(
    pair: Pair, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    limits = replace(rpc_channel.CLIENT_LIMITS, keepalive_s=0.1, keepalive_timeout_s=0.1)
    monkeypatch.setattr(rpc_channel, "CLIENT_LIMITS", replace(limits, handshake_timeout_s=0.5))
    frames: asyncio.Queue[tuple[str, int]] = asyncio.Queue()
    tasks: list[asyncio.Task[None]] = []

    async def serve(name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Implement just enough HTTP/2 to receive a call, and never respond to it."""
        with closing(writer), suppress(asyncio.IncompleteReadError, OSError):
            await reader.readexactly(len(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))
            writer.write(
                bytes([0, 0, 0, SETTINGS, 0, 0, 0, 0, 0, 0, 0, 0, SETTINGS, 1, 0, 0, 0, 0])
            )
            while head := await reader.readexactly(9):
                await reader.readexactly(int.from_bytes(head[:3]))
                frames.put_nowait((name, head[3]))

    async def call(name: str, **options: bool) -> None:
        def accept(*streams) -> None:
            tasks.append(asyncio.create_task(serve(name, *streams)))

        if name == "plugin":
            listener = await asyncio.start_unix_server(accept, tmp_path / "s")
            target = f"unix:{tmp_path}/s"
        else:
            listener = await asyncio.start_server(accept, "127.0.0.1", 0)
            target = f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
        stack.callback(listener.close)
        channel = await stack.enter_async_context(
            rpc_channel.dial(target, None, pair=pair, **options)
        )
        stack.callback(channel.unary_unary("/t.T/Slow")(b"", wait_for_ready=True).cancel)
        while (name, HEADERS) not in received:
            received.add(await frames.get())

    received: set[tuple[str, int]] = set()
    async with AsyncExitStack() as stack:
        await call("plugin")
        await call("probed", keepalive=False)
        for name in ("ours", "ours again"):  # the other channels have been idle longer than these
            await call(name)
            while (name, PING) not in received:
                received.add(await frames.get())
    await asyncio.gather(*tasks)
    assert {name for name, kind in received if kind == PING} == {"ours", "ours again"}
