"""A watcher gets no progress from before its start, as after a failover to a lagging member."""

from collections.abc import Callable, Iterator
from pathlib import Path
from queue import SimpleQueue
from typing import NamedTuple

import grpc
import pytest

from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from tests.support.local_store import local_store

TIMEOUT_S = 60
WHOLE_STREAM = -1
AHEAD = 1
CURRENT = 2
"""Watch IDs."""


class Session(NamedTuple):
    send: Callable[[pb.WatchRequest], None]
    responses: Iterator[pb.WatchResponse]
    write: Callable[[], int]
    """Writes a key that nobody watches, and returns the revision."""

    def watch(self, watch_id: int, start: int, *, notify: bool) -> None:
        create = pb.WatchCreateRequest(
            key=b"quiet", watch_id=watch_id, start_revision=start, progress_notify=notify
        )
        self.send(pb.WatchRequest(create_request=create))

    def progress_until(self, watch_id: int) -> list[tuple[int, int]]:
        """Return the watch ID and revision of each progress response, up to one for `watch_id`."""
        seen: list[tuple[int, int]] = []
        while not seen or seen[-1][0] != watch_id:
            response = next(self.responses)
            if not response.created:
                seen.append((response.watch_id, response.header.revision))
        return seen


@pytest.fixture
def session(tmp_path: Path) -> Iterator[Session]:
    with (
        local_store(tmp_path, "--watch-progress-notify-interval=100ms") as store,
        grpc.insecure_channel(store.members[0].listen) as channel,
    ):

        def write() -> int:
            reply = pb_grpc.KVStub(channel).Put(pb.PutRequest(key=b"other"), timeout=TIMEOUT_S)
            return int(reply.header.revision)

        requests: SimpleQueue[pb.WatchRequest | None] = SimpleQueue()
        responses = pb_grpc.WatchStub(channel).Watch(iter(requests.get, None), timeout=TIMEOUT_S)
        yield Session(requests.put, responses, write)
        responses.cancel()
        requests.put(None)


def test_periodic_progress_begins_at_the_start_revision(session: Session) -> None:
    revision = session.write()
    session.watch(AHEAD, revision + 1, notify=True)
    session.watch(CURRENT, 0, notify=True)
    assert session.progress_until(CURRENT) == [(CURRENT, revision)]
    session.write()
    assert session.progress_until(AHEAD)[-1] == (AHEAD, revision + 1)


def test_requested_progress_needs_every_watcher_to_have_started(session: Session) -> None:
    request = pb.WatchRequest(progress_request=pb.WatchProgressRequest())
    revision = session.write()
    session.watch(AHEAD, revision + 1, notify=False)
    session.watch(CURRENT, 0, notify=True)
    session.send(request)
    for _ in range(3):  # the periodic responses show that the store has had time to answer
        assert session.progress_until(CURRENT) == [(CURRENT, revision)]
    session.write()
    session.send(request)
    assert session.progress_until(WHOLE_STREAM)[-1] == (WHOLE_STREAM, revision + 1)
