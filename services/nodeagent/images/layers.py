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
"""Its exit code where it cannot confine itself."""
UNPACKERS = ("isal", "backports.zstd")
"""Packages that it uses; a Python of 3.14 has the second in its library."""
DOWNLOADS = 3
"""At once for one image. As Docker."""
LOOK_S = 0.1
"""Between two looks whether another process has finished a layer: no event tells of a lock."""
ROOM_BYTES_MIN = 256 << 20
"""What a layer must leave free of the disk."""
NOTHING = "empty"
"""The layer of an image that has none: something has to be mounted."""

Content = Callable[[Blob], AsyncGenerator[bytes, None]]
"""Yields what a blob consists of."""


@dataclass(frozen=True, slots=True)
class Layer:
    """A layer that an image wants."""

    name: str
    blob: Blob
    diff_id: str
    """The digest of what it is when unpacked."""
    children: tuple[str, ...]
    """Names of the layers below it, the top first."""


async def ensure(
    store: Store, blobs: Sequence[Blob], diff_ids: Sequence[str], content: Content, held: ExitStack
) -> tuple[str, ...]:
    """Have all layers in the store, and hold them until `held` ends; return names, the top first.

    Raises ImageError.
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
        raise errors.exceptions[0] from None  # the others fail alike, if they were not cancelled
    return names[::-1]


async def _have(
    store: Store,
    layer: Layer,
    content: Content,
    gate: asyncio.Semaphore,
    below: "asyncio.Task[None] | None",
    held: ExitStack,
) -> None:
    """Find a layer, or make it once the one `below` is in place."""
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
    """Unpack a layer while it comes; return the directories that it only implies.

    The process that does it has the lock, too: nobody begins anew while it still writes.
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
            with suppress(ConnectionError):  # it says why it takes no more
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
    """Return where the packages are that unpack; a bare interpreter does not know."""
    found = []
    for name in UNPACKERS:
        with suppress(ModuleNotFoundError):
            spec = find_spec(name)
            if spec is not None and spec.origin is not None:
                found.append(str(Path(spec.origin).parents[name.count(".") + 1]))
    return tuple(dict.fromkeys(found))


def _nothing(store: Store) -> int:
    """Return what holds the empty layer."""
    while (found := store.hold(NOTHING)) is None:
        if (begun := store.begin(NOTHING)) is not None:
            store.finish(NOTHING, begun[1])
            return begun[1]
    return found


def _adopt_all(top: Path, below: Sequence[Path], implied: Sequence[str]) -> None:
    """Give directories that a layer only implies the owner and mode that they have further down.

    Else /tmp, say, would be closed to everybody but root.
    """
    for path in implied:
        for lower in below:
            if _adopt(top, lower, path.split("/")[1:]):
                break


def _adopt(top: Path, lower: Path, parts: Sequence[str]) -> bool:
    """Do so from one layer, following no link of either; False: it does not have the directory."""
    opened: list[int] = []
    try:
        opened += [os.open(lower, FOLDER), os.open(top, FOLDER)]
        for part in parts:
            opened += [os.open(part, FOLDER, dir_fd=each) for each in opened[-2:]]
        found = os.fstat(opened[-2])
        with suppress(PermissionError):  # without root everything is ours
            os.fchown(opened[-1], found.st_uid, found.st_gid)
        os.fchmod(opened[-1], stat.S_IMODE(found.st_mode))
    except (FileNotFoundError, NotADirectoryError, OSError):
        return False
    finally:
        for each in opened:
            os.close(each)
    return True
