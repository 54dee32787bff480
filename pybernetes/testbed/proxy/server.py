"""The fault proxy: an HTTPS server between an operator under test and the API server.

The operator gets a kubeconfig that points here. Each request becomes a `Call`, which is logged, may
be hit by a fault, and is forwarded with the real credentials. Each process of the operator has a
session with a token of its own, so that nothing is forwarded for one that has been killed.
"""

import asyncio
import base64
import secrets
import ssl
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import cache
from pathlib import Path
from typing import Final, Self

from pybernetes.client import kubeconfig as kubeconfigs
from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.clock import SystemClock
from pybernetes.formats import yaml_values
from pybernetes.formats.http1 import HttpError
from pybernetes.linux.temporary import temporary_directory
from pybernetes.logs import NullOutput, write_to
from pybernetes.machinery.errors import Unauthorized
from pybernetes.transport.http import request as http
from pybernetes.transport.http.front import GRPC, Front
from pybernetes.transport.http.reply import Reply

from ..core.faults import Fault, Faults, Injection
from ..core.requests import Request, RequestLog
from .activity import Activity
from .call import BODY_BYTES_MAX, Call, Session, refuse
from .upstream import Upstream

HOST: Final = "127.0.0.1"
CALLS_MAX: Final = 10_000
"""The most requests in progress, including held ones and watches; further ones get 503."""
NO_GRPC_MESSAGE: Final = (
    "the fault proxy forwards only Kubernetes' REST API, not gRPC; "
    "give a program that uses pybernetes.client the cluster's own kubeconfig"
)
_FAILED_PRECONDITION: Final = "9"
"""A gRPC status code."""
_NAME: Final = "fault-proxy"
_CERTIFICATE_NAMES: Final = (HOST, "localhost", "kubernetes.default.svc")


@cache
def _certificate() -> tuple[ssl.SSLContext, bytes]:
    """Return the TLS context of this process's proxies, and its CA. No key stays on disk."""
    with temporary_directory(prefix=f"{_NAME}-") as directory:
        files = issue(make_ca(directory), _NAME, (), _CERTIFICATE_NAMES, directory)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(files.cert, files.key)
        return context, files.ca.read_bytes()


class FaultProxy:
    """A proxy to the cluster of the kubeconfig `upstream`, with the credentials in that file.

    It serves inside `async with`, which may be entered and left by different tasks. Proxies that
    are given the same `faults` and `log` act as one. Entering raises KubeconfigError, OSError.
    """

    kubeconfig: Path
    """The file for the operator. `disconnect` gives it a new token."""

    def __init__(
        self, upstream: Path, *, faults: Faults | None = None, log: RequestLog | None = None
    ) -> None:
        self.faults = faults or Faults()
        self.log = log or RequestLog()
        self.on_kill: Callable[[], object] | None = None
        """Kills the operator, without waiting. After that, `disconnect` is called."""
        self.is_connected = asyncio.Event()
        """Set by the first request with the current token."""
        self._upstream_kubeconfig = upstream
        self._activity = Activity()
        self._calls: dict[asyncio.Task[bool], Call] = {}
        self._stack = AsyncExitStack()

    @property
    def requests(self) -> tuple[Request, ...]:
        """The requests so far; a watch is listed once it has opened."""
        return tuple(self.log.requests)

    def add(self, fault: Fault) -> Injection:
        """Activate a fault, and return the handle that `faults.remove` takes.

        A `stale_list` returns the objects as of the newest resourceVersion that the proxy has seen
        by now, so it raises ValueError before the operator has read anything.
        """
        return self.faults.add(fault, max(self.log.revisions.values(), default=0))

    async def idle(self, quiet_s: float) -> None:
        """Wait, without a deadline, for `quiet_s` seconds without a request or a watch event.

        Leader election does not count as activity. Neither does anything that a fault holds back
        indefinitely.
        """
        await self._activity.wait_until_quiet(quiet_s)

    def disconnect(self) -> None:
        """Cut off the current process for good; the next one reads a new token from `kubeconfig`.

        Writes that have been sent to the API server complete, and are recorded.
        """
        self._session.ended.set()
        # Wake the calls that a fault holds back, so that they see that their session has ended.
        self.faults.notify()
        for task, call in self._calls.items():
            if not call.request.is_write and task is not asyncio.current_task():
                task.cancel()
        self._start_session()

    def _kill_and_disconnect(self) -> None:
        if self.on_kill is not None:
            self.on_kill()
        self.disconnect()

    def _start_session(self) -> None:
        """Make a new token, and write the operator's kubeconfig with it."""
        self._session = Session(
            upstream=self._upstream,
            faults=self.faults,
            log=self.log,
            activity=self._activity,
            kill=self._kill_and_disconnect,
            ended=asyncio.Event(),
        )
        self._token = secrets.token_hex(16)
        self.is_connected.clear()
        context = {"cluster": _NAME, "user": _NAME, "namespace": self._namespace}
        tree = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": _NAME,
            "contexts": [{"name": _NAME, "context": context}],
            "clusters": [{"name": _NAME, "cluster": self._kubeconfig_cluster}],
            "users": [{"name": _NAME, "user": {"token": self._token}}],
        }
        draft = self.kubeconfig.with_suffix(".new")
        draft.touch(mode=0o600)
        draft.write_text(yaml_values.dump(tree), "utf-8")
        draft.replace(self.kubeconfig)

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            directory = stack.enter_context(temporary_directory(prefix=f"{_NAME}-"))
            access = kubeconfigs.load(directory, self._upstream_kubeconfig)
            self._upstream = Upstream(access)
            self._namespace = access.namespace
            stack.callback(self._upstream.close)
            context, ca = _certificate()
            loop = asyncio.get_running_loop()
            port: asyncio.Future[int] = loop.create_future()
            stop = asyncio.Event()
            # Not in a TaskGroup, which would have to be left by the task that entered it.
            serving = loop.create_task(self._serve(context, port, stop), name=_NAME)
            stack.push_async_callback(lambda: serving)  # on exit, await it after `stop` is set
            stack.callback(stop.set)
            self._kubeconfig_cluster = {
                "server": f"https://{HOST}:{await port}",
                "certificate-authority-data": base64.b64encode(ca).decode(),
            }
            self.kubeconfig = directory / "kubeconfig"
            self._start_session()
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    async def _serve(
        self, context: ssl.SSLContext, port: asyncio.Future[int], stop: asyncio.Event
    ) -> None:
        """Listen on a free port, which becomes the result of `port`, until `stop` is set."""
        async with asyncio.TaskGroup() as self._tasks:
            front = Front(self._handle, self._tasks, SystemClock(), context=context)
            try:
                port_number = await front.start(f"{HOST}:0")
            except OSError as error:
                port.set_exception(error)
                return
            try:
                if not port.cancelled():
                    port.set_result(port_number)
                await stop.wait()
            finally:
                write_to(NullOutput())  # silences the log, since aborting open watches is expected
                await front.drain(0)
                for task in self._calls:
                    task.cancel()

    async def _handle(self, incoming: http.Request, reply: Reply) -> None:
        session = self._session
        scheme, _, token = incoming.header("authorization").encode().partition(b" ")
        is_bearer = scheme.lower() == b"bearer"  # in a pod, the Python client sends lower case
        if not (is_bearer and secrets.compare_digest(token, self._token.encode())):
            return await refuse(reply, Unauthorized("Unauthorized").to_status())
        incoming.peer.authenticated()
        self.is_connected.set()
        if incoming.header("content-type").encode().startswith(GRPC):
            return await self._refuse_grpc(incoming, reply)
        if len(self._calls) >= CALLS_MAX:
            raise HttpError(503, "the fault proxy has too many requests in progress")
        body = await incoming.read(BODY_BYTES_MAX)
        if not session.ended.is_set():
            call = Call(session, incoming, body, reply)
            task = self._tasks.create_task(call.run())
            self._calls[task] = call
            task.add_done_callback(self._calls.pop)
            # A write outlives its client, so that its outcome is recorded.
            is_complete = await (asyncio.shield(task) if call.request.is_write else task)
            if is_complete:
                return None
        raise asyncio.CancelledError  # closes the connection, or resets the HTTP/2 stream

    async def _refuse_grpc(self, incoming: http.Request, reply: Reply) -> None:
        now = time.monotonic()
        self.log.append(
            Request("post", name=incoming.path, code=501, message=NO_GRPC_MESSAGE, time=now)
        )
        status = (("grpc-status", _FAILED_PRECONDITION), ("grpc-message", NO_GRPC_MESSAGE))
        await reply.respond(200, (("content-type", GRPC.decode()), *status))
