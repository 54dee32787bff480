"""Unpacks each image layer once, however many containers and processes need it concurrently."""

import asyncio
import json
import os
import shutil
import socket
import stat
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Sequence
from contextlib import ExitStack, aclosing, closing, suppress
from functools import cache, partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from pybernetes.linux import ownership_records
from pybernetes.linux.files import DIRECTORY_FLAGS
from pybernetes.linux.users import Ids
from pybernetes.linux.xattrs import xattr_names
from pybernetes.primitives.batches import batches
from pybernetes.primitives.dataclass import dataclass
from pybernetes.tasks import TaskGroup
from pybernetes.uninterrupted import in_thread

from ..core.manifests import Blob, ImageError, digest_of, layer_names
from ..host.container_files import run_as_root
from ..host.owner_keeping import OwnerKeeping
from .pack import pack_layer
from .store import EMPTY_LAYER, Store, UnpackingStore

UNPACK = f"""import sys; sys.path += sys.argv[4:]
from {__package__}.unpack import main; sys.exit(main(*sys.argv[1:4]))"""
PACKAGES = ("pybernetes", "isal", "backports.zstd")
"""The packages that the unpacker imports; Python 3.14 has zstd in its standard library."""
DOWNLOADS = 3
"""Concurrent downloads per image, as in Docker."""
POLL_INTERVAL_S = 0.1
"""Poll interval while another process unpacks a layer; flock has no notification."""
CHUNK_BYTES = 1 << 20
"""How much of a layer a thread packs at once."""
TOP_XATTRS = (ownership_records.STAT, "trusted.overlay.opaque", "user.overlay.opaque")
FREE_BYTES_MIN = 256 << 20
"""Disk space that unpacking a layer must leave free."""

Content = Callable[[Blob], AsyncGenerator[bytes, None]]
"""Yields a blob's data in chunks."""
Pieces = Generator[bytes, None, None]


@dataclass(frozen=True, slots=True)
class Layer:
    """One layer of an image."""

    blob: Blob
    diff_id: str
    """The digest of the uncompressed tar."""
    lower_layers: tuple[str, ...]
    """Names of the layers below it, topmost first."""


async def ensure(
    store: UnpackingStore,
    blobs: Sequence[Blob],
    diff_ids: Sequence[str],
    content: Content,
    locks: ExitStack,
) -> tuple[str, ...]:
    """Ensure that all layers are in the store; return their names, topmost first.

    They stay locked until `locks` is closed. Raises ImageError.
    """
    if not blobs:
        return await ensure_empty(store, locks)
    names = tuple(map(store.layer_name, layer_names(diff_ids)))
    semaphore = asyncio.Semaphore(DOWNLOADS)
    last: asyncio.Task[None] | None = None
    try:
        async with TaskGroup() as group:
            for at, name in enumerate(names):
                layer = Layer(blobs[at], diff_ids[at], names[:at][::-1])
                fill = partial(_fill, store, layer, content, semaphore, last)
                last = group.create_task(_ensure_layer(store, name, fill, locks))
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None  # the others failed the same way or were cancelled
    return names[::-1]


async def ensure_empty(store: Store, locks: ExitStack) -> tuple[str, ...]:
    """Like `ensure`, for an image without layers."""
    await _ensure_layer(store, EMPTY_LAYER, lambda *_: asyncio.sleep(0), locks)
    return (EMPTY_LAYER,)


async def ensure_copy(store: Store, layer: str, owner: Ids, locks: ExitStack) -> Path:
    """Return a locked copy of a layer, in which `owner` owns every file. Raises OSError."""

    async def fill(directory: Path, _lock: int) -> None:
        await in_thread(run_as_root, "copy-for", store.layer(layer), directory, *owner)

    await _ensure_layer(store, name := f"{layer}-{owner.uid}-{owner.gid}", fill, locks)
    return store.layer(name)


async def ensure_real(
    store: UnpackingStore, names: Sequence[str], locks: ExitStack
) -> tuple[str, ...]:
    """Like `ensure`, for copies of locked layers with records, in which those are applied.

    The copies get names of their own, because they lack devices and the owners of symlinks.
    """

    def content(blob: Blob) -> AsyncGenerator[bytes, None]:
        return streamed(pack_layer(store.layer(blob.digest), store.owners))

    ids = [f"recorded-{digest_of(each.encode())}" for each in reversed(names)]
    return await ensure(store, [Blob(each, 0) for each in reversed(names)], ids, content, locks)


async def create(
    store: UnpackingStore, tar: Pieces, lower: Sequence[str], locks: ExitStack
) -> tuple[str, Blob]:
    """Store a new layer on top of an image's; return its name, and its digest and size.

    It stays locked until `locks` is closed. Raises ImageError.
    """
    with store.layers.temporary() as (unpacked, lock):
        report = await unpack(unpacked, lock, streamed(tar), store.owners)
        await in_thread(
            _inherit_all, unpacked, [*map(store.layer, lower)], report["implied"], store.owners
        )
        name = await adopt(store, unpacked, lower, report["diff_id"], locks)
    return name, Blob(report["diff_id"], report["size"])


async def adopt(
    store: UnpackingStore, files: Path, lower: Sequence[str], diff_id: str, locks: ExitStack
) -> str:
    """Like `create`, but move the layer's files from a directory; return its name."""

    async def fill(directory: Path, _lock: int) -> None:
        for each in {*xattr_names(str(files))} & {*TOP_XATTRS}:
            os.setxattr(directory, each, os.getxattr(files, each))
        for each in os.listdir(files):
            (files / each).rename(directory / each)

    # By the lower layers' names, not their diff IDs: it inherits owners, which some kinds lack.
    name = store.layer_name(layer_names([*lower, diff_id])[-1])
    await _ensure_layer(store, name, fill, locks)
    return name


async def streamed(pieces: Pieces) -> AsyncGenerator[bytes, None]:
    """Yield in chunks what a blocking generator yields."""
    chunks = map(b"".join, batches(pieces, CHUNK_BYTES))
    with closing(pieces):
        while chunk := await in_thread(lambda: next(chunks, b"")):
            yield chunk


async def _fill(
    store: UnpackingStore,
    layer: Layer,
    content: Content,
    semaphore: asyncio.Semaphore,
    below: "asyncio.Task[None] | None",
    directory: Path,
    lock: int,
) -> None:
    """Unpack a layer, and complete it after the one `below`."""
    async with semaphore:
        report = await unpack(
            directory, lock, content(layer.blob), store.owners, f"layer {layer.blob.digest}: "
        )
    for expected, key in ((layer.blob.digest, "digest"), (layer.diff_id, "diff_id")):
        if expected.startswith("sha256:") and expected != report[key]:
            raise ImageError(f"layer {expected} has the wrong digest {report[key]}")
    if below is not None:
        await asyncio.wait([below])
        below.result()
    lower = [store.layer(name) for name in layer.lower_layers]
    await in_thread(_inherit_all, directory, lower, report["implied"], store.owners)


async def _ensure_layer(
    store: Store, name: str, fill: Callable[[Path, int], Awaitable[None]], locks: ExitStack
) -> None:
    """Lock an intact layer, or `fill` its locked staging directory and commit it."""
    # The thread stores its lock itself: a cancelled `in_thread` drops its result.
    pending: list[tuple[Path, int]] = []

    def hold_or_begin() -> bool:
        if (lock := store.hold(name)) is not None:
            locks.callback(os.close, lock)
            if store.layers.check(name, lock):
                return True
        if started := store.layers.begin(name):
            pending.append(started)
        return bool(pending)

    def finish() -> None:
        store.layers.finish(name, pending[0][1])
        locks.callback(os.close, pending.pop()[1])

    try:
        while not await in_thread(hold_or_begin):  # noqa: ASYNC110 - another process has it
            await asyncio.sleep(POLL_INTERVAL_S)
        if not pending:
            return
        await fill(*pending[0])
        await in_thread(finish)
    finally:
        if pending:
            await in_thread(store.layers.abandon, *pending[0])


async def unpack(
    directory: Path,
    lock: int,
    tar: AsyncGenerator[bytes, None],
    owners: OwnerKeeping,
    prefix: str = "",
) -> dict[str, Any]:
    """Unpack a layer while it arrives; return the unpacker's report. `prefix` is for errors.

    The child process inherits the lock, so no new attempt starts while it still writes.
    """
    bytes_max = shutil.disk_usage(directory).free - FREE_BYTES_MIN
    parent_socket, child_socket = socket.socketpair()
    parent_socket.setblocking(False)
    with parent_socket:
        with child_socket:
            child = await asyncio.create_subprocess_exec(
                *(sys.executable, "-I", "-S", "-c", UNPACK, str(directory), str(bytes_max)),
                "records" if owners.are_recorded else "",
                *_packages(),
                stdin=child_socket.fileno(),
                stdout=asyncio.subprocess.PIPE,
                pass_fds=(lock,),
            )
        assert child.stdout is not None
        try:
            with suppress(ConnectionError):  # the child has exited and reports why
                async with aclosing(tar) as chunks:
                    async for chunk in chunks:
                        await asyncio.get_running_loop().sock_sendall(parent_socket, chunk)
            parent_socket.shutdown(socket.SHUT_WR)
            output = (await child.stdout.read()).decode()
            code = await child.wait()
        finally:
            if child.returncode is None:
                child.kill()
                await child.wait()
    if code != 0:
        raise ImageError(prefix + (output or f"unpacking it ended with {code}"))
    return dict(json.loads(output))


@cache
def _packages() -> tuple[str, ...]:
    """Return the import paths of PACKAGES, which `python -S` lacks."""
    paths = []
    for name in PACKAGES:
        with suppress(ModuleNotFoundError):
            spec = find_spec(name)
            if spec is not None and spec.origin is not None:
                paths.append(str(Path(spec.origin).parents[name.count(".") + 1]))
    return tuple(dict.fromkeys(paths))


def _inherit_all(
    top: Path, below: Sequence[Path], implied: Sequence[str], owners: OwnerKeeping
) -> None:
    """Copy owner and mode from lower layers to a layer's implicit directories.

    Otherwise /tmp, for example, would be writable only by root.
    """
    for path in implied:
        for lower in below:
            if _inherit(top, lower, path.split("/")[1:], owners):
                break


def _inherit(top: Path, lower: Path, parts: Sequence[str], owners: OwnerKeeping) -> bool:
    """Copy one directory's owner and mode, following no symlinks; False if `lower` lacks it."""
    opened: list[int] = []
    try:
        opened += [os.open(lower, DIRECTORY_FLAGS), os.open(top, DIRECTORY_FLAGS)]
        for part in parts:
            opened += [os.open(part, DIRECTORY_FLAGS, dir_fd=each) for each in opened[-2:]]
        parent_stat = os.fstat(opened[-2])
        with suppress(PermissionError):  # rootless, all files may have the same owner
            os.fchown(opened[-1], parent_stat.st_uid, parent_stat.st_gid)
        os.fchmod(opened[-1], stat.S_IMODE(parent_stat.st_mode))
        if owners.are_recorded and (
            record := ownership_records.read(opened[-2], parent_stat.st_mode)
        ):
            ownership_records.write(opened[-1], record)
    except OSError:
        return False
    finally:
        for each in opened:
            os.close(each)
    return True
