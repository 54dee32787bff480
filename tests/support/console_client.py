"""Runs `pybernetes console` for a test, with a client for its WebSocket protocol."""

import asyncio
import itertools
import json
import re
import subprocess
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp

from pybernetes.machinery.errors import from_status
from pybernetes.machinery.resource import Json

from .local_cluster import PYBERNETES, LocalCluster

WAIT_S = 45.0


class Console:
    """A running `pybernetes console`."""

    def __init__(self, process: subprocess.Popen[str], link: str) -> None:
        self.process = process
        self.link = link
        self.origin, _, code = link.partition("/#login=")
        self.hello = {"login": code}
        """The login message; the first `page` replaces the code with the session token."""

    @asynccontextmanager
    async def page(self) -> AsyncIterator[Page]:
        """Yield a logged-in page."""
        async with (
            aiohttp.ClientSession() as http,
            http.ws_connect(f"{self.origin}/ws", origin=self.origin, max_msg_size=0) as ws,
        ):
            await ws.send_json(self.hello)
            page = Page(ws, await ws.receive_json())
            self.hello = {"session": page.welcome["session"]}
            yield page


@contextmanager
def running_console(
    *arguments: str | Path, program: Sequence[str | Path] = (PYBERNETES,)
) -> Iterator[Console]:
    """Run the console on a free port as a context manager; assert a clean exit on SIGTERM."""
    command = [*program, "console", "--no-browser", "--port=0", *arguments]
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout is not None
            links = (re.search(r"http://\S+#login=\S+", line) for line in process.stdout)
            link = next(filter(None, links), None)
            assert link, f"the console exited with {process.wait()}"
            yield Console(process, link[0])
        finally:
            process.terminate()
    assert process.returncode == 0, f"the console exited with {process.returncode}"


def token_kubeconfig(
    cluster: LocalCluster, directory: Path, namespace: str, verbs: Mapping[str, str]
) -> Path:
    """Create the ServiceAccount `limited` with verbs by resource; return its kubeconfig."""
    create = partial(cluster.kubectl, f"--namespace={namespace}", "create")
    create("serviceaccount", "limited")
    for number, (resource, allowed) in enumerate(verbs.items()):
        role = f"limited-{number}"
        create("role", role, f"--resource={resource}", f"--verb={allowed}")
        create("rolebinding", role, f"--role={role}", f"--serviceaccount={namespace}:limited")
    tree = cluster.kubectl_json("config", "view", "--raw", "--minify")
    tree["users"][0]["user"] = {"token": create("token", "limited").strip()}
    tree["contexts"][0]["context"]["namespace"] = namespace
    path = directory / "limited.kubeconfig"
    path.write_text(json.dumps(tree))
    return path


class Page:
    """One WebSocket. A channel's error is raised as an ApiError."""

    def __init__(self, ws: aiohttp.ClientWebSocketResponse, welcome: Json) -> None:
        self.ws = ws
        self.welcome = welcome
        self._ids = itertools.count(1)
        self._unread: defaultdict[int | None, list[Json]] = defaultdict(list)

    async def open(self, view: str, /, **params: Any) -> Channel:
        """Open a view or start a call."""
        id = next(self._ids)
        await self.ws.send_json({"id": id, "open": view, "params": params})
        return Channel(self, id)

    async def call(self, call: str, /, **params: Any) -> Any:
        """Return the result of a call, or the last value of a view that ends."""
        return (await (await self.open(call, **params)).rest())[-1]

    async def view(
        self, view: str, predicate: Callable[[Any], object] = bool, /, **params: Any
    ) -> Any:
        """Return the first value of a view that matches `predicate`, and close the view."""
        channel = await self.open(view, **params)
        value = await channel.next_value(predicate)
        await channel.close()
        return value

    async def until_connected(self, connected: bool) -> str:
        """Wait for the given API server connection state; return its message."""
        while (state := await self.reply(None))["connected"] != connected:
            pass
        return str(state["message"])

    async def reply(self, id: int | None) -> Json:
        """Return the next reply on a channel, or the next channel-less reply.

        Only one task may wait.
        """
        async with asyncio.timeout(WAIT_S):
            while not self._unread[id]:
                reply = await self.ws.receive_json()
                self._unread[reply.get("id")].append(reply)
        return self._unread[id].pop(0)


class Channel:
    """An open view or call."""

    def __init__(self, page: Page, id: int) -> None:
        self._page = page
        self.id = id
        self.values: list[Any] = []
        """The values read so far."""

    async def next_value(self, predicate: Callable[[Any], object] = bool) -> Any:
        """Return the next value that matches `predicate`."""
        try:
            async with asyncio.timeout(WAIT_S):
                while await self._read():
                    if predicate(self.values[-1]):
                        return self.values[-1]
        except TimeoutError:
            raise AssertionError(f"timed out; the last value: {self.values[-1:]}") from None
        raise AssertionError(f"the channel ended; the last value: {self.values[-1:]}")

    async def rest(self) -> list[Any]:
        """Wait for `done`; return all values."""
        while await self._read():
            pass
        return self.values

    async def close(self) -> None:
        """Close the channel."""
        await self._page.ws.send_json({"close": self.id})

    async def _read(self) -> bool:
        reply = await self._page.reply(self.id)
        if "error" in reply:
            raise from_status(reply["error"])
        if "data" in reply:
            self.values.append(reply["data"])
        return "data" in reply
