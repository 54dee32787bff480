"""Packs watch events into gRPC messages, because a message costs far more than its bytes."""

from collections.abc import Iterable, Iterator

from pybernetes.rpc.objects import v1_pb2 as pb

BATCH_BYTES_MAX = 2 << 20
"""The total size of the objects in one message. A larger object is sent alone.

grpc.aio sends at most one message in an iteration of the event loop, in which hundreds of pods may
change. Clients accept 4 MiB by default.
"""


def watch_messages(
    events: Iterable[tuple[str, bytes]], *, allow_batches: bool
) -> Iterator[pb.WatchEvent]:
    """Yield the messages for events, which are given as a type and an encoded object.

    A batch is the message of its first event, with the further events in its field `following`.
    """
    message: pb.WatchEvent | None = None
    size_bytes = 0
    for event_type, encoded in events:
        if not allow_batches:
            yield pb.WatchEvent(type=event_type, object=encoded)
        elif message is not None and size_bytes + len(encoded) <= BATCH_BYTES_MAX:
            message.following.add(type=event_type, object=encoded)
            size_bytes += len(encoded)
        else:
            if message is not None:
                yield message
            message = pb.WatchEvent(type=event_type, object=encoded)
            size_bytes = len(encoded)
    if message is not None:
        yield message
