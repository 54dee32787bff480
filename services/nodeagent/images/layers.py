"""Unpacks each image layer once, however many pods and agents need it concurrently."""

import asyncio
import json
import os
import shutil
import socket
import stat
import sys
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import ExitStack, aclosing, suppress
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from pybernetes.machinery.dataclass import dataclass

from ..core.images.manifests import Blob, ImageError, layer_names
from ..runtime.process import namespaces
from ..uninterrupted import in_thread
from .folders import FOLDER
from .store import Store

UNPACK = Path(__file__).with_name("unpack.py")
FORBIDDEN = 3
"""The unpacker's exit code when it cannot confine itself."""
UNPACKERS = ("isal", "backports.zstd")
"""The unpacker's decompression packages; Python 3.14 has zstd in its standard library."""
DOWNLOADS = 3
"""Concurrent downloads per image, as in Docker."""
LOOK_S = 0.1
"""Poll interval while another process unpacks a layer; flock has no notification."""
ROOM_BYTES_MIN = 256 << 20
"""Disk space that unpacking a layer must leave free."""
NOTHING = "empty"
"""The placeholder layer for an image without layers: overlayfs needs at least one."""

Content = Callable[[Blob], AsyncGenerator[bytes, None]]
"""Yields a blob's data in chunks."""


@dataclass(frozen=True, slots=True)
class Layer:
    """One layer of an image."""

    name: str
    blob: Blob
    diff_id: str
    """The digest of the uncompressed tar."""
    children: tuple[str, ...]
    """Names of the layers below it, topmost first."""


async def ensure(
    store: Store, blobs: Sequence[Blob], diff_ids: Sequence[str], content: Content, held: ExitStack
) -> tuple[str, ...]:
    """Ensure that all layers are in the store; return their names, topmost first.

    They stay locked until `locks` is closed. Raises ImageError.
    """
    if not blobs:
        held.callback(os.close, _nothing(store))
        return (NOTHING,)
    names = layer_names(diff_ids)
    gate = asyncio.Semaphore(DOWNLOADS)
    last: asyncio.Task[None] | None = None
    try:
        async with asyncio.TaskGroup() as group:
            for number, (name, blob, diff_id) in enumerate(
                zip(names, blobs, diff_ids, strict=True)
            ):
                layer = Layer(name, blob, diff_id, names[:number][::-1])
                last = group.create_task(_have(store, layer, content, gate, last, held))
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None  # the others failed the same way or were cancelled
    return names[::-1]


async def _have(
    store: Store,
    layer: Layer,
    content: Content,
    gate: asyncio.Semaphore,
    below: "asyncio.Task[None] | None",
    held: ExitStack,
) -> None:
    """Lock an existing layer, or unpack it and commit it after the one `below`."""
    # The thread stores its lock itself: a cancelled `in_thread` drops its result.
    begun: list[tuple[Path, int]] = []

    def hold_or_begin() -> bool:
        if (lock := store.hold(layer.name)) is not None:
            held.callback(os.close, lock)
        elif started := store.begin(layer.name):
            begun.append(started)
        return lock is not None or bool(begun)

    try:
        while not await in_thread(hold_or_begin):  # noqa: ASYNC110 - another process has it
            await asyncio.sleep(LOOK_S)
        if not begun:
            return
        directory, lock = begun[0]
        async with gate:
            implied = await _unpack(store, layer, directory, lock, content)
        if below is not None:
            await asyncio.wait([below])
            below.result()
        lower = [store.layer(name) for name in layer.children]
        await in_thread(_adopt_all, directory, lower, implied)
        store.finish(layer.name, lock)
        begun.clear()
        held.callback(os.close, lock)
    finally:
        if begun:
            await in_thread(store.abandon, *begun[0])


async def _unpack(
    store: Store, layer: Layer, directory: Path, lock: int, content: Content
) -> list[str]:
    """Unpack a layer while downloading it; return its implicit parent directories.

    The child process inherits the lock, so no new attempt starts while it still writes.
    """
    room = shutil.disk_usage(store.path).free - ROOM_BYTES_MIN
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    with ours:
        with theirs:
            child = await asyncio.create_subprocess_exec(
                *(sys.executable, "-I", "-S", str(UNPACK), str(directory), str(room)),
                *_packages(),
                stdin=theirs.fileno(),
                stdout=asyncio.subprocess.PIPE,
                pass_fds=(lock,),
            )
        assert child.stdout is not None
        try:
            with suppress(ConnectionError):  # the child has exited and reports why
                async with aclosing(content(layer.blob)) as chunks:
                    async for chunk in chunks:
                        await asyncio.get_running_loop().sock_sendall(ours, chunk)
            ours.shutdown(socket.SHUT_WR)
            said = (await child.stdout.read()).decode()
            code = await child.wait()
        finally:
            if child.returncode is None:
                child.kill()
                await child.wait()
    if code == FORBIDDEN and (restriction := namespaces.restriction(network=False)):
        raise ImageError(f"unpacking an image needs a user namespace, but {restriction}")
    if code != 0:
        raise ImageError(f"layer {layer.blob.digest}: {said or f'unpacking it ended with {code}'}")
    report: dict[str, Any] = json.loads(said)
    for wanted, found in (
        (layer.blob.digest, report["digest"]),
        (layer.diff_id, report["diff_id"]),
    ):
        if wanted.startswith("sha256:") and wanted != found:
            raise ImageError(f"layer {wanted} has the wrong digest {found}")
    return list(report["implied"])


@cache
def _packages() -> tuple[str, ...]:
    """Return the import paths of the decompression packages, which `python -S` lacks."""
    found = []
    for name in UNPACKERS:
        with suppress(ModuleNotFoundError):
            spec = find_spec(name)
            if spec is not None and spec.origin is not None:
                found.append(str(Path(spec.origin).parents[name.count(".") + 1]))
    return tuple(dict.fromkeys(found))


def _nothing(store: Store) -> int:
    """Create the empty layer if necessary, and return its lock descriptor."""
    while (found := store.hold(NOTHING)) is None:
        if (begun := store.begin(NOTHING)) is not None:
            store.finish(NOTHING, begun[1])
            return begun[1]
    return found


def _adopt_all(top: Path, below: Sequence[Path], implied: Sequence[str]) -> None:
    """Copy owner and mode from lower layers to a layer's implicit directories.

    Otherwise /tmp, for example, would be writable only by root.
    """
    for path in implied:
        for lower in below:
            if _adopt(top, lower, path.split("/")[1:]):
                break


def _adopt(top: Path, lower: Path, parts: Sequence[str]) -> bool:
    """Copy one directory's owner and mode, following no symlinks; False if `lower` lacks it."""
    opened: list[int] = []
    try:
        opened += [os.open(lower, FOLDER), os.open(top, FOLDER)]
        for part in parts:
            opened += [os.open(part, FOLDER, dir_fd=each) for each in opened[-2:]]
        found = os.fstat(opened[-2])
        with suppress(PermissionError):  # rootless: every file has the same owner
            os.fchown(opened[-1], found.st_uid, found.st_gid)
        os.fchmod(opened[-1], stat.S_IMODE(found.st_mode))
    except (FileNotFoundError, NotADirectoryError, OSError):
        return False
    finally:
        for each in opened:
            os.close(each)
    return True
