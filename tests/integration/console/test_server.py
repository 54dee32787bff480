"""The command `pybernetes console`, its HTTP server, and the guards of its WebSocket."""

import asyncio
import os
import pty
import re
import signal
import socket
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, ExitStack, closing, suppress
from pathlib import Path

import aiohttp
import pytest
from yarl import URL

from pybernetes.client.connection import open_connection
from pybernetes.console import actions, server
from pybernetes.console import page as pages
from pybernetes.console.channels import CHANNELS, Call
from pybernetes.console.cluster import Cluster
from pybernetes.console.core.params import Nothing, Ref
from pybernetes.console.core.sessions import Sessions
from pybernetes.machinery import errors
from pybernetes.testing.ports import free_port
from tests.support.apiserver_process import ApiServerProcess, running_apiserver
from tests.support.console_client import Console, running_console
from tests.support.local_cluster import PYBERNETES, LocalCluster, failing


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("api"), "pybernetes") as started:
        yield started


@pytest.fixture(scope="module")
def kubeconfig(api: ApiServerProcess) -> Path:
    return Path(api.environment()["KUBECONFIG"])


@pytest.fixture(scope="module")
def console(kubeconfig: Path) -> Iterator[Console]:
    with running_console("--kubeconfig", kubeconfig) as started:
        yield started


@pytest.fixture
async def http(console: Console) -> AsyncIterator[aiohttp.ClientSession]:
    async with console.page(), aiohttp.ClientSession(console.origin) as session:
        yield session


async def close_code(http: aiohttp.ClientSession, origin: str, *messages: object) -> int | None:
    """Send messages on a new socket, and wait until the server closes it."""
    async with http.ws_connect("/ws", origin=origin) as ws:
        for each in messages:
            await (ws.send_str(each) if isinstance(each, str) else ws.send_json(each))
        async for _ in ws:
            pass
        return ws.close_code


async def test_a_malformed_request_is_not_logged_and_an_unfinished_one_is_closed(
    kubeconfig, caplog, monkeypatch
) -> None:
    async def response_to(request: bytes) -> bytes:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            async with server.serving(listener, cluster, Sessions(str)):
                reader, writer = await asyncio.open_connection(*listener.getsockname())
                with closing(writer):
                    writer.write(request)
                    with suppress(ConnectionResetError):
                        return await reader.read()
        return b""

    async with open_connection(kubeconfig) as clients, asyncio.TaskGroup() as tasks:
        cluster = Cluster(clients, "admin", {}, tasks)
        assert b" 400 " in await response_to(b"GET / HTTP/1.1\r\nno colon\r\n\r\n")
        monkeypatch.setattr(server, "REQUEST_TIMEOUT_S", 0.01)
        assert await response_to(b"GET / HTTP/1.1\r\n") == b""
    assert [each for each in caplog.records if each.exc_info] == []


async def test_only_the_static_files_are_served(http) -> None:
    async with http.get("/") as index:
        assert (index.status, index.content_type) == (200, "text/html")
        assert (index.headers["Content-Encoding"], index.headers["Cache-Control"]) == (
            "gzip",
            "no-cache",
        )
        assert {name: index.headers[name] for name in server.HEADERS} == server.HEADERS
        body = await index.read()
    async with http.get("/", headers={"If-None-Match": index.headers["ETag"]}) as unchanged:
        assert unchanged.status == 304
    async with http.get("/", headers={"Accept-Encoding": "identity"}) as uncompressed:
        assert ("Content-Encoding" in uncompressed.headers, await uncompressed.read()) == (
            False,
            body,
        )
    for path in ("/protocol.d.ts", "/../server.py", "/%2e%2e/server.py", "/api/v1/pods", "/%00"):
        async with http.get(URL(path, encoded=True)) as response:
            assert (response.status, response.headers["X-Content-Type-Options"]) == (404, "nosniff")
    async with http.post("/") as response:
        assert response.status == 405


async def test_the_host_must_be_loopback_and_the_origin_must_equal_it(console, http) -> None:
    for host in ("example.test", "localhost.example.test", "127.0.0.1.example.test:80", ""):
        async with http.get("/", headers={"Host": host}) as response:
            assert response.status == 403
        with pytest.raises(aiohttp.WSServerHandshakeError, match="403"):
            await http.ws_connect("/ws", origin=f"http://{host}", headers={"Host": host})
    for origin in (None, "null", "http://127.0.0.1:1", console.origin.replace("http", "https")):
        with pytest.raises(aiohttp.WSServerHandshakeError, match="403"):
            await http.ws_connect("/ws", origin=origin)
    forwarded = {"origin": "http://localhost:9", "headers": {"Host": "localhost:9"}}
    async with http.ws_connect("/ws", **forwarded) as ws:
        await ws.send_json(console.hello)
        assert (await ws.receive_json())["session"] == console.hello["session"]


async def test_websocket_requires_a_session_or_an_unused_login_code(console, http) -> None:
    used = console.link.partition("login=")[2]
    request = {"id": 1, "open": "kinds", "params": {}}
    for hello in ({"login": used}, {"session": used}, {"session": "é"}, {}, [], "{", request):
        assert await close_code(http, console.origin, hello) == server.NOT_LOGGED_IN
    padded = console.hello | {"padding": "x" * server.HELLO_BYTES_MAX}
    assert await close_code(http, console.origin, padded) == aiohttp.WSCloseCode.ABNORMAL_CLOSURE
    assert await close_code(http, console.origin) == server.NOT_LOGGED_IN  # after the deadline


async def test_client_is_disconnected_on_a_protocol_violation(console, http) -> None:
    view = {"id": 1, "open": "namespaces", "params": {}}
    for messages in (["{"], [{"open": "kinds"}], [{"id": "1"}], [view, view]):
        async with console.page() as page:
            for each in messages:
                await (page.ws.send_str(each) if isinstance(each, str) else page.ws.send_json(each))
            async for _ in page.ws:
                pass
            assert page.ws.close_code == aiohttp.WSCloseCode.POLICY_VIOLATION


async def test_parameters_are_validated_and_names_cannot_address_other_objects(
    api, console
) -> None:
    roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles"
    odd_name = "view?dryRun=All#a,b=c\\"
    assert api.request("POST", roles, {"metadata": {"name": odd_name}})[0] == 201
    ref = {"resource": "clusterroles.rbac.authorization.k8s.io", "namespace": "", "name": odd_name}
    async with console.page() as page:
        for wrong, message in [
            *(({"name": name}, "name") for name in ("", "..", ".", "view/status", "%2e%2e", 7)),
            *(({"namespace": name}, "namespace") for name in ("..", "a/pods/b", "default")),
            ({"resource": "pods"}, "a namespace is required"),
        ]:
            with pytest.raises(errors.BadRequest, match=message):
                await page.call("delete", **ref | wrong)
        with pytest.raises(errors.BadRequest, match=r"\$\.replicas"):
            await page.call("scale", **ref, replicas=-1)
        for channel, resource in (("source", "pods/proxy"), ("nothing", "pods")):
            with pytest.raises(errors.NotFound):
                await page.call(channel, **ref | {"resource": resource})
        assert (await page.view("object", **ref))["exists"]
        await page.call("delete", **ref)
        assert not (await page.view("object", **ref))["exists"]
    assert api.request("GET", f"{roles}/view")[0] == 200


async def test_channels_pages_and_unauthenticated_connections_are_limited(console, http) -> None:
    async with AsyncExitStack() as stack:
        page = await stack.enter_async_context(console.page())
        views = [await page.open("namespaces") for _ in range(pages.CHANNELS_MAX)]
        with pytest.raises(errors.TooManyRequests):
            await page.call("kinds")
        await views[0].close()
        address = ("127.0.0.1", URL(console.origin).port)
        idle_sockets = [
            stack.enter_context(socket.create_connection(address))
            for _ in range(server.ANONYMOUS_CONNECTIONS_MAX + 1)
        ]
        assert idle_sockets[0].recv(1) == b""
        for _ in range(server.PAGES_MAX - 2):
            await stack.enter_async_context(console.page())
        code = await close_code(http, console.origin, console.hello)
        assert code == aiohttp.WSCloseCode.TRY_AGAIN_LATER
        assert await page.call("kinds")


async def test_a_list_is_reloaded_after_410_gone(api, console) -> None:
    path = "/api/v1/namespaces/default/configmaps"
    version = api.request("POST", path, {"metadata": {"name": "old"}})[1]["metadata"][
        "resourceVersion"
    ]
    async with console.page() as page:
        view = await page.open("list", resource="configmaps", namespace="default", search="old")
        await view.next_value(lambda value: value["matched"] == 1)
        console.process.send_signal(signal.SIGSTOP)
        try:
            api.kill("apiserver")
            api.start_apiserver()
            assert api.request("DELETE", f"{path}/old")[0] == 200
            for number in range(40):  # more than the 32 MiB of history
                big = {"metadata": {"name": "big"}, "data": {"a": f"{number:1000000}"}}
                assert (
                    api.request(*(("PUT", f"{path}/big") if number else ("POST", path)), big)[0]
                    < 300
                )
            with api.watch(f"{path}?watch=true&resourceVersion={version}") as events:
                assert next(events)[1]["code"] == 410
        finally:
            console.process.send_signal(signal.SIGCONT)
        await view.next_value(lambda value: value["matched"] == 0)


async def test_an_action_fails_during_an_outage_and_is_not_deferred(
    api, kubeconfig, monkeypatch
) -> None:
    monkeypatch.setattr("pybernetes.console.cluster.DISCOVERY_LIFETIME_S", 0.0)
    async with open_connection(kubeconfig) as clients, asyncio.TaskGroup() as tasks:
        cluster = Cluster(clients, "me", {}, tasks)
        await cluster.kinds()
        api.kill("apiserver")
        try:
            with pytest.raises(errors.Unavailable):
                async with asyncio.timeout(20):
                    await actions.delete(cluster, Ref(resource="nodes", name="a"))
        finally:
            api.start_apiserver()


async def test_an_internal_error_closes_only_its_channel(kubeconfig, monkeypatch, capsys) -> None:
    async def broken(cluster: Cluster, params: Nothing) -> dict:
        raise KeyError("private")

    monkeypatch.setitem(CHANNELS, "broken", Call(broken, Nothing))
    async with open_connection(kubeconfig) as clients, asyncio.TaskGroup() as tasks:
        cluster = Cluster(clients, "me", {}, tasks)
        sessions = Sessions(lambda: "token")
        with socket.create_server(("127.0.0.1", 0)) as listener:
            code = sessions.new_login(time.time())
            console = Console(None, f"http://127.0.0.1:{listener.getsockname()[1]}/#login={code}")
            async with server.serving(listener, cluster, sessions), console.page() as page:
                with pytest.raises(errors.Internal, match=r"^internal error \(KeyError\); see"):
                    await page.call("broken")
                assert await page.call("kinds")
    assert "KeyError: 'private'" in capsys.readouterr().err


def test_on_a_terminal_a_browser_opens_and_enter_prints_a_new_link(kubeconfig, tmp_path):
    os.mkfifo(opened := tmp_path / "opened")
    (browser := tmp_path / "browser").write_text(f'#!/bin/sh\necho "$1" > {opened}\n')
    browser.chmod(0o755)
    environment = {**os.environ, "BROWSER": str(browser), "SUDO_UID": "", "HOME": str(tmp_path)}
    # If the tests run in the background, SIGINT is ignored, and the console would respect that.
    program = ["env", "--default-signal=INT", PYBERNETES]
    command = [*program, "console", f"--kubeconfig={kubeconfig}", "--port=0"]
    with ExitStack() as stack:
        keyboard, terminal = (stack.enter_context(open(fd, "wb", 0)) for fd in pty.openpty())
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        process = stack.enter_context(
            subprocess.Popen(command, stdin=terminal, env=environment, **pipes)
        )
        stack.callback(process.kill)
        links = (line.strip() for line in process.stdout if "#login=" in line)
        first = next(links)
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/#login=[\w-]{32}", first)
        login_file = Path.from_uri(opened.read_text().strip())
        (browser_link,) = re.findall(r'url=([^"]+)', login_file.read_text())
        keyboard.write(b"\n")
        second = next(links)

        async def interrupt() -> None:
            async with (
                Console(process, browser_link).page(),
                Console(process, first).page(),
                Console(process, second).page() as page,
            ):
                await (await page.open("namespaces")).next_value()
                process.send_signal(signal.SIGINT)
                assert (process.wait(), process.stdout.read()) == (0, "")

        asyncio.run(interrupt())
        assert (login_file.parent, login_file.exists()) == (tmp_path, False)


def test_startup_errors_include_the_cause(console, kubeconfig, tmp_path) -> None:
    def error_of(*arguments: object) -> str:
        return failing("console", "--no-browser", *map(str, arguments))

    port = URL(console.origin).port
    assert f"{port}: Address already in use" in error_of("--kubeconfig", kubeconfig, "--port", port)
    assert "there is no cluster" in error_of("--data-dir", tmp_path)
    assert "--context needs --kubeconfig" in error_of("--context", "a")
    assert "cannot be combined" in error_of("--kubeconfig", kubeconfig, "--name", "a")
    assert 'Not found: "a"' in error_of("--kubeconfig", kubeconfig, "--context", "a", "--port=0")
    unreachable = re.sub(r"(https://[\w.]+):\d+", rf"\1:{free_port()}", kubeconfig.read_text())
    (down := kubeconfig.with_name("down")).write_text(unreachable)
    assert "cannot reach the API server" in error_of("--kubeconfig", down, "--port=0")


@pytest.mark.needs("kubectl")
async def test_the_console_reloads_the_admin_certificate_or_reports_its_expiry(
    tmp_path, kubectl
) -> None:
    cluster = LocalCluster(tmp_path / "c")
    with ExitStack() as stack:
        stack.callback(cluster.down)
        cluster.up("--certificate-lifetime=20s")
        reloading = stack.enter_context(running_console("--data-dir", cluster.data_dir))
        copied = stack.enter_context(running_console("--kubeconfig", cluster.kubeconfig))
        async with reloading.page() as page, copied.page() as expiring:
            view = await page.open("namespaces")
            await view.next_value()
            assert "restart the console" in await expiring.until_connected(False)
            await page.call("cordon", resource="nodes", name="node-1", unschedulable=True)
            cluster.kill("apiserver")
            cluster.up()
            cluster.kubectl("create", "namespace", "later")
            await view.next_value(lambda value: "later" in value["names"])
            assert (await page.view("health", namespace=""))["counts"]["nodes"]["total"] == 1
