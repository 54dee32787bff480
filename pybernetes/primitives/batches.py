"""Groups the small pieces of a stream, for a consumer that pays for each call."""

from collections.abc import Iterable, Iterator


def batches(pieces: Iterable[bytes], bytes_min: int) -> Iterator[list[bytes]]:
    """Yield lists of pieces. Each list but the last has at least `bytes_min` bytes."""
    batch: list[bytes] = []
    size = 0
    for piece in pieces:
        batch.append(piece)
        size += len(piece)
        if size >= bytes_min:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch
