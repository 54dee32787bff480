"""Streams a container's log to the web console, across restarts and API server outages.

Each update for the page has new `lines`, a `message` such as why there are none, and `reset`, which
makes the page drop the lines that it has. The pod is watched too, to notice each new run of the
container.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial

from pybernetes.machinery.errors import ApiError, BadRequest, Forbidden
from pybernetes.machinery.resource import Json

from .cluster import Cluster
from .connection import is_transient
from .core import containers
from .core.log_lines import Lines, Run, latest_run
from .core.params import Logs, Ref
from .core.tables import Objects
from .mirror import Selection

TAIL_LINES = 1000
MESSAGE_LINES_MAX = 2000
FULL_CHUNK_BYTES = 64 << 10
"""A chunk of at least this size is "full": it suggests that more data was already waiting."""
FULL_CHUNKS_MAX = 12
"""After this many full chunks in a row, the page has fallen behind, and skips to the end."""
RETRY_S = 2.0
SKIPPED = "The container logs faster than the console shows; some lines were skipped."


async def logs(cluster: Cluster, params: Logs) -> AsyncGenerator[Json]:
    """Yield new lines. Each run of the container, and each new connection, starts with a reset."""
    ref = Ref(resource="pods", namespace=params.namespace, name=params.name)
    kind, path = await cluster.locate(ref, "log")
    log = _Log(cluster, params, path)
    last_run_read: Run | None = None
    # Each round reads the log to its end, and then waits for the pod to change.
    with cluster.mirrors.private(Selection(kind, ref.namespace, ref.name), Objects()) as mirror:
        while True:
            run = log.run_of(pod=(await mirror.current()).only())
            version = mirror.changes.version
            message = "" if params.previous else run.message
            # If the log of a running container ends, the connection broke, and no pod change will
            # follow.
            should_retry = run.is_running and not params.previous
            if not run.has_log:
                message = run.message
            elif run != last_run_read or should_retry:
                try:
                    async with aclosing(log.read(run)) as updates:
                        async for update in updates:
                            yield update
                    last_run_read = run
                except Forbidden:
                    raise
                except ApiError as error:
                    message = error.message
                    should_retry = should_retry or is_transient(error)
            if message != log.message:
                yield log.make_update([], message)
            # Wait for the pod's next change, but at most RETRY_S if a retry is due.
            await mirror.changes.after(version, RETRY_S if should_retry else None)


class _Log:
    """Reads one container's log, and remembers what the page currently shows."""

    def __init__(self, cluster: Cluster, params: Logs, path: str) -> None:
        self.message: str | None = None
        """The message that the page shows; None before the first update."""
        self._cluster = cluster
        self._params = params
        self._path = path
        self._container = params.container
        self._shown_run: Run | None = None
        self._needs_reset = True

    def make_update(self, lines: list[str], message: str) -> Json:
        """Return the next update for the page, and record it as sent."""
        needs_reset = self._needs_reset
        self._needs_reset = False
        self.message = message
        return {"lines": lines, "reset": needs_reset, "message": message}

    def run_of(self, pod: Json | None) -> Run:
        """Return the container's latest run. Raises BadRequest if the pod has no such container."""
        if pod is not None:
            names = [container["name"] for container in containers.describe(pod)]
            self._container = self._container or names[0]
            if self._container not in names:
                raise BadRequest(f'pod {self._params.name} has no container "{self._container}"')
        return latest_run(pod, self._container)

    async def read(self, run: Run) -> AsyncGenerator[Json]:
        """Yield a log to its end. The page applies backpressure, so nothing is buffered."""
        query = {"container": self._container, "previous": str(self._params.previous).lower()}
        query["timestamps"] = str(self._params.timestamps).lower()
        is_new_run = self._shown_run is None or self._shown_run.identity != run.identity
        if is_new_run or self.message:
            # A followed log may stay silent, so a separate request shows that it is readable.
            check = partial(
                self._cluster.rest.request, "GET", self._path, query | {"tailLines": "0"}
            )
            await self._cluster.connection.retrying(check)
            self._shown_run = run
            self._needs_reset = is_new_run
        query |= {"tailLines": str(TAIL_LINES), "follow": str(not self._params.previous).lower()}
        if self._needs_reset or self.message:
            yield self.make_update([], "")  # clear the former run's lines, or the old message
        while True:
            async with aclosing(self._read_batches(query)) as batches:
                is_first_batch = True
                async for lines in batches:
                    if lines is None:  # reconnect, which starts again near the end
                        self.message = SKIPPED
                        break
                    self._needs_reset = is_first_batch  # each connection sends the tail again
                    is_first_batch = False
                    is_truncated = len(lines) > MESSAGE_LINES_MAX
                    message = SKIPPED if is_truncated else (self.message or "")
                    yield self.make_update(lines[-MESSAGE_LINES_MAX:], message)
                else:  # the log has ended
                    return

    async def _read_batches(self, query: dict[str, str]) -> AsyncGenerator[list[str] | None]:
        """Yield the lines of one connection, and None if they come too fast."""
        splitter = Lines()
        line_count = 0
        consecutive_full_chunks = 0
        async with aclosing(self._cluster.rest.stream(self._path, query)) as chunks:
            while True:
                async with self._cluster.connection.guard():
                    chunk = await anext(chunks, None)
                lines = splitter.end() if chunk is None else splitter.feed(chunk)
                if lines:
                    yield lines
                if chunk is None:
                    return
                # The initial tail always comes in full chunks, and does not count.
                is_full = line_count > TAIL_LINES and len(chunk) >= FULL_CHUNK_BYTES
                line_count += len(lines)
                consecutive_full_chunks = consecutive_full_chunks + 1 if is_full else 0
                if consecutive_full_chunks >= FULL_CHUNKS_MAX:
                    yield None
