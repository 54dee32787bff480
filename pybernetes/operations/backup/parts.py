"""Moves the volumes and images of a saved cluster into and out of its archive.

Two programs pack and unpack the parts, and compress their frames: the modules
`volumes` and `images`. They are child processes, because a rootless user can read and own the files
of all container users only in a user namespace. Each has two commands, and writes the cause of a
failure to standard error:

- `pack DATA_DIR` prints frames, each after a line with the name of its part and its size.
- `unpack DATA_DIR DESCRIPTOR` reads frames from the archive that is open as DESCRIPTOR, and prints
  warnings. Standard input tells it where the frames are (`Places`, as JSON).

This module has both sides. The parent calls `pack` and `unpack`. The programs use `main`, `emit`
and `Source`.
"""

import gzip
import os
import select
import subprocess
import sys
import zlib
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO, Final

import msgspec

from pybernetes import own_process
from pybernetes.cluster.spec import ClusterError
from pybernetes.linux.prctl import die_with_parent
from pybernetes.primitives.batches import batches
from pybernetes.primitives.compression import ZSTD, MissingCompression

from .archive import GZIP_MAGIC

GZIP_WBITS: Final = zlib.MAX_WBITS | 16
"""The setting that makes zlib expect a gzip header."""
FRAME_BYTES: Final = 4 << 20
"""A frame ends once it has this much uncompressed data."""
FRAME_BYTES_MAX: Final = 64 << 20
"""The most that one frame may decompress to."""
COMPRESSION_LEVEL: Final = 1
COMPRESSION_THREADS: Final = min(4, os.cpu_count() or 1)
"""Compression is quick and parallel, because containers are paused meanwhile."""

Places = Mapping[str, Sequence[tuple[int, int]]]
"""The offset and size of each frame in an archive, by part."""
Frames = Generator[tuple[str, bytes]]
"""Frames, each with its part."""


def compress(contents: Iterable[bytes]) -> Iterator[bytes]:
    """Compress each byte string into a frame, in parallel; yield the frames in order.

    The frames are in Zstandard, or in gzip if this Python lacks that.
    """
    compress_frame = ZSTD.load().compress if ZSTD.is_available() else gzip.compress
    pending: deque[Future[bytes]] = deque()
    with ThreadPoolExecutor(COMPRESSION_THREADS) as pool:
        for content in contents:
            pending.append(pool.submit(compress_frame, content, COMPRESSION_LEVEL))
            if len(pending) > COMPRESSION_THREADS:
                yield pending.popleft().result()
        yield from (future.result() for future in pending)


def emit(part: str, contents: Iterable[bytes]) -> None:
    """Write a part to standard output, for a program's command `pack`."""
    for frame in compress(contents):
        sys.stdout.buffer.write(f"{part} {len(frame)}\n".encode())
        sys.stdout.buffer.write(frame)


class Source:
    """Reads the parts of a verified archive."""

    def __init__(self, descriptor: int, places: Places) -> None:
        self._descriptor = descriptor
        self.places = places

    def frames(self, part: str) -> Iterator[bytes]:
        """Yield a part's compressed frames. Raises ValueError if it is missing."""
        if part not in self.places:
            raise ValueError(f"it lacks the part {part!r}")
        return (os.pread(self._descriptor, size, offset) for offset, size in self.places[part])

    def contents(self, part: str) -> Iterator[bytes]:
        """Yield the content of each frame. Raises ValueError and MissingCompression."""
        for frame in self.frames(part):
            yield _decompress(frame, part)

    def values[T](self, part: str, kind: type[T]) -> Iterator[T]:
        """Yield the values of a part whose frames are MessagePack lists. Raises ValueError."""
        decoder = msgspec.msgpack.Decoder(list[kind])  # type: ignore[valid-type]
        for content in self.contents(part):
            yield from decoder.decode(content)


def _decompress(frame: bytes, part: str) -> bytes:
    if frame.startswith(GZIP_MAGIC):
        reader = zlib.decompressobj(GZIP_WBITS)
        damage_error = zlib.error
    else:
        zstd = ZSTD.load()
        reader = zstd.ZstdDecompressor()
        damage_error = zstd.ZstdError
    try:
        content = reader.decompress(frame, FRAME_BYTES_MAX)
    except damage_error as error:
        raise ValueError(str(error)) from error
    if not reader.eof:
        raise ValueError(f"a frame of the part {part!r} is incomplete or too large")
    return content


def emit_values(part: str, values: Iterable[object]) -> None:
    """Like `emit`, for values that `Source.values` will read."""
    encode = msgspec.msgpack.encode
    # Each value is encoded once. `Raw` embeds those bytes in a list, which becomes one frame.
    encoded_batches = batches(map(encode, values), FRAME_BYTES)
    emit(part, (encode([*map(msgspec.Raw, batch)]) for batch in encoded_batches))


def main(pack_parts: Callable[[Path], None], unpack_parts: Callable[[Path, Source], None]) -> None:
    """Pack or unpack a program's parts, as its command line says."""
    # Linux only; `backup` imports this module on macOS too
    from pybernetes.engine.host.owner_keeping import gain_access_to_container_files

    command, data_dir, *extra_arguments = sys.argv[1:]
    try:
        gain_access_to_container_files()
        if command == "pack":
            pack_parts(Path(data_dir))
            sys.stdout.flush()
        else:
            end_with_parent(sys.stdout.fileno())
            places = msgspec.json.decode(sys.stdin.buffer.read())
            with decoding():
                archive_descriptor = int(extra_arguments[0])
                unpack_parts(Path(data_dir), Source(archive_descriptor, places))
    except (OSError, ClusterError) as error:
        cause = getattr(error, "strerror", None)
        path = getattr(error, "filename", None)
        if isinstance(path, Path):
            sys.exit(f"{str(path)!r}: {cause}")
        sys.exit(cause or str(error))


def end_with_parent(parent_pipe: int) -> None:
    """Have this process killed when its parent ends, so that it cannot disturb a second attempt.

    `parent_pipe` is a pipe or socket to the parent, which shows whether it has ended already.
    """
    die_with_parent()
    poller = select.poll()
    poller.register(parent_pipe, 0)  # a hang-up is reported even with an empty event mask
    if poller.poll(0):
        sys.exit(1)


@contextmanager
def decoding() -> Iterator[None]:
    """Convert the errors of invalid or unreadable parts to ClusterError."""
    try:
        yield
    except MissingCompression as error:
        raise ClusterError(str(error)) from None
    except (ValueError, OverflowError, msgspec.DecodeError) as error:
        raise ClusterError(f"the archive is damaged: {error}") from None


def pack(program: str, data_dir: Path) -> Frames:
    """Yield the frames that a program packs. Raises ClusterError."""
    with _run_program(program, f"cannot save the {program}", "pack", data_dir) as child:
        assert child.stdout is not None
        while header := child.stdout.readline().split():
            part = header[0].decode()
            frame_bytes = int(header[1])
            yield part, child.stdout.read(frame_bytes)


def unpack(programs: Iterable[str], data_dir: Path, file: IO[bytes], places: Places) -> list[str]:
    """Run programs at the same time; return their warnings. Raises ClusterError."""
    with ExitStack() as stack:
        outputs = []
        for program in programs:
            error_prefix = f"cannot unpack the {program}"
            child = stack.enter_context(
                _run_program(program, error_prefix, "unpack", data_dir, file.fileno())
            )
            assert child.stdin is not None
            assert child.stdout is not None
            # A broken pipe means that the child has failed. `_run_program` then reports why.
            with suppress(BrokenPipeError), child.stdin:
                child.stdin.write(msgspec.json.encode(places))
            outputs.append(child.stdout)
        return [line for output in outputs for line in output.read().decode().splitlines()]


@contextmanager
def _run_program(
    program: str, error_prefix: str, command: str, data_dir: Path, *descriptors: int
) -> Iterator[subprocess.Popen[bytes]]:
    """Start a program, and wait for it after the block. Raises ClusterError if it fails."""
    argv = (*own_process.command(f"{__package__}.{program}"), command, data_dir, *descriptors)
    pipe = subprocess.PIPE
    with subprocess.Popen(
        [*map(str, argv)], stdin=pipe, stdout=pipe, stderr=pipe, pass_fds=descriptors
    ) as child:
        assert child.stderr is not None
        try:
            yield child
            cause = child.stderr.read().decode(errors="replace").strip()
            if status := child.wait():
                raise ClusterError(f"{error_prefix}: {cause or f'exit status {status}'}")
        finally:
            child.kill()
