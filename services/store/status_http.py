"""A member's plain HTTP endpoints, as in etcd: /metrics, /health, /livez, /readyz, /version."""

import asyncio
from collections.abc import Awaitable, Callable

import orjson

from pybernetes.component.metrics import CONTENT_TYPE, Metrics
from pybernetes.transport.http.reply import Reply
from pybernetes.transport.http.request import Request

from .core.command import AlarmType, Range
from .core.errors import NoLeader, StoreError, UserEmpty
from .core.mvcc import ALL_FROM, LOWEST_KEY
from .keyspace.store import Store
from .servicers.maintenance import ETCD_VERSION

CHECK_TIMEOUT_S = 5.0
"""The health check timeout."""

Check = Callable[[], Awaitable[str]]
"""Returns an error message, or an empty string if the check passes."""


class StatusPages:
    """The HTTP handler for one member's health and metrics endpoints."""

    def __init__(self, store: Store, metrics: Metrics) -> None:
        self._store = store
        self._metrics = metrics
        liveness_checks: dict[str, Check] = {"serializable_read": self._serializable_read}
        self._checks: dict[str, dict[str, Check]] = {
            "livez": liveness_checks,
            "readyz": {
                "data_corruption": self._data_corruption,
                **liveness_checks,
                "linearizable_read": self._linearizable_read,
            },
        }

    async def serve(self, request: Request, reply: Reply) -> None:
        """Handle one request."""
        endpoint, _, subpath = request.path.strip("/").partition("/")
        if request.method not in ("GET", "HEAD"):
            await _respond(reply, 405, b"Method Not Allowed\n", ("Allow", "GET"))
        elif endpoint == "metrics" and not subpath:
            await _respond(reply, 200, self._metrics.text(), ("Content-Type", CONTENT_TYPE))
        elif endpoint == "version" and not subpath:
            versions = {"etcdserver": ETCD_VERSION, "etcdcluster": ETCD_VERSION}
            await _respond_json(reply, 200, versions)
        elif endpoint == "health" and not subpath:
            await self._serve_health(request, reply)
        elif endpoint in self._checks and (not subpath or subpath in self._checks[endpoint]):
            await self._serve_probe(
                request, reply, self._selected_checks(endpoint, subpath, request.query)
            )
        else:
            await _respond(reply, 404, b"404 page not found\n")

    def _selected_checks(
        self, endpoint: str, check_name: str, query: list[tuple[str, str]]
    ) -> dict[str, Check]:
        """Return the named check, or without a name, all that the query does not exclude."""
        checks = self._checks[endpoint]
        if check_name:
            return {check_name: checks[check_name]}
        return {name: check for name, check in checks.items() if ("exclude", name) not in query}

    async def _serve_health(self, request: Request, reply: Reply) -> None:
        """Serve /health, which load balancers and kube-apiserver use to probe etcd."""
        query = request.query
        reason = await self._unhealthy_reason(
            excluded=[value for name, value in query if name == "exclude"],
            is_serializable=("serializable", "true") in query,
        )
        health = {"health": "false" if reason else "true", "reason": reason}
        await _respond_json(reply, 503 if reason else 200, health)

    async def _unhealthy_reason(self, excluded: list[str], *, is_serializable: bool) -> str:
        """Return why /health fails, or "" if the member is healthy.

        `excluded` names the alarms to ignore. A serializable read is answered by this member alone,
        so it needs no leader.
        """
        for raised in self._store.machine.state.alarms.all():
            if raised.alarm.name not in excluded:
                return f"ALARM {raised.alarm.name}"
        if self._store.space.is_full and AlarmType.NOSPACE.name not in excluded:
            return "DISK FULL"
        if not is_serializable and not self._store.leader_id():
            return "RAFT NO LEADER"
        error = await self._read_error(is_serializable=is_serializable)
        return f"QGET ERROR:{error}" if error else ""

    async def _serve_probe(self, request: Request, reply: Reply, checks: dict[str, Check]) -> None:
        """Serve /livez or /readyz. The checks are listed if one fails, or with `?verbose`."""
        lines = []
        is_healthy = True
        for name, check in checks.items():
            error = await check()
            is_healthy = is_healthy and not error
            lines.append(f"[-]{name} failed: {error}" if error else f"[+]{name} ok")
        is_verbose = any(name == "verbose" for name, _ in request.query)
        if is_healthy:
            if not is_verbose:
                lines.clear()
            lines.append("ok")
        await _respond(reply, 200 if is_healthy else 503, "\n".join((*lines, "")).encode())

    async def _serializable_read(self) -> str:
        return await self._read_error(is_serializable=True)

    async def _linearizable_read(self) -> str:
        return await self._read_error(is_serializable=False)

    async def _data_corruption(self) -> str:
        raised = self._store.machine.state.alarms.all(AlarmType.CORRUPT)
        return f"alarm activated: {AlarmType.CORRUPT.name}" if raised else ""

    async def _read_error(self, *, is_serializable: bool) -> str:
        """Read one key; return the error message, or an empty string."""
        if not is_serializable and not self._store.leader_id():
            return NoLeader.text
        request = Range(LOWEST_KEY, ALL_FROM, limit=1, keys_only=True)
        try:
            async with asyncio.timeout(CHECK_TIMEOUT_S):
                await self._store.range(request, is_serializable=is_serializable)
        except UserEmpty:
            return ""  # auth is enabled; the rejection shows that the store works
        except StoreError as error:
            return error.text
        except TimeoutError:
            return "timed out"
        return ""


async def _respond(
    reply: Reply,
    status: int,
    body: bytes,
    header: tuple[str, str] = ("Content-Type", "text/plain; charset=utf-8"),
) -> None:
    await reply.respond(status, (header, ("X-Content-Type-Options", "nosniff")), body)


async def _respond_json(reply: Reply, status: int, body: object) -> None:
    await _respond(reply, status, orjson.dumps(body), ("Content-Type", "application/json"))
