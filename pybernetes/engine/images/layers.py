"""Unpacks each image layer once, however many containers and processes need it concurrently.

Every new layer goes through `_ensure_layer`:

1. If the store has the layer intact, lock it and stop.
2. Lock its staging directory. If another process has that, wait and start again.
3. Fill the directory: from a blob, a build or another layer.
4. Seal it and move it into place. After a failure, remove it instead.

A layer then stays locked until the caller closes `locks`, so garbage collection cannot remove it
before an image refers to it. Lists of layer names have the topmost first.

A layer is completed only after those below it, from which its `implied_directories` inherit.
"""

import asyncio
import os
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from pybernetes.linux import ownership_records
from pybernetes.linux.users import Ids
from pybernetes.linux.xattrs import TRUSTED_OVERLAY, USER_OVERLAY, xattr_names
from pybernetes.primitives.batches import batches
from pybernetes.primitives.dataclass import dataclass
from pybernetes.uninterrupted import in_thread

from ..core.manifests import Blob, ImageError, digest_of, layer_names
from ..host.container_files import run_as_root
from .implied_directories import inherit_metadata
from .layer_store import Staging
from .store import EMPTY_LAYER, Store, UnpackingStore
from .unpack_client import run_unpacker

DOWNLOADS_MAX = 3
"""Concurrent downloads per image, as in Docker."""
POLL_INTERVAL_S = 0.1
"""Poll interval while another process unpacks a layer; flock has no notification."""
BATCH_BYTES = 1 << 20
"""How much of a layer a thread packs at once."""
TOP_XATTRS = (ownership_records.STAT, f"{TRUSTED_OVERLAY}opaque", f"{USER_OVERLAY}opaque")
"""The xattrs of a layer's top directory that `adopt` keeps."""

Content = Callable[[Blob], AsyncGenerator[bytes]]
"""Yields a blob's data in chunks."""
Pieces = Generator[bytes]
"""A tar archive in pieces of any size, from a generator that blocks."""
Fill = Callable[[Staging], Awaitable[None]]
"""Puts the files of a layer into its staging directory."""


@dataclass(frozen=True, slots=True)
class _IncomingLayer:
    """A layer of an image that is being pulled or loaded."""

    blob: Blob
    diff_id: str
    """The digest of the uncompressed tar."""
    lower_layers: tuple[str, ...]
    lower_task: asyncio.Task[None] | None
    """The task that stores the layer directly below."""


async def ensure(
    store: UnpackingStore,
    blobs: Sequence[Blob],
    diff_ids: Sequence[str],
    content: Content,
    locks: ExitStack,
) -> tuple[str, ...]:
    """Ensure that all layers are in the store; return their names, topmost first.

    `blobs` and `diff_ids` are in the manifest's order, lowest first. The layers stay locked until
    `locks` is closed. Raises ImageError.
    """
    if not blobs:
        return await ensure_empty(store, locks)
    download_slots = asyncio.Semaphore(DOWNLOADS_MAX)
    stored_names: tuple[str, ...] = ()
    latest_task: asyncio.Task[None] | None = None
    try:
        async with asyncio.TaskGroup() as group:
            for blob, diff_id, chain_id in zip(blobs, diff_ids, layer_names(diff_ids), strict=True):
                name = store.layer_name(chain_id)
                layer = _IncomingLayer(
                    blob, diff_id, lower_layers=stored_names, lower_task=latest_task
                )
                fill = partial(_fill_from_blob, store, layer, content, download_slots)
                latest_task = group.create_task(_ensure_layer(store, name, fill, locks))
                stored_names = (name, *stored_names)
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None  # the others failed the same way or were cancelled
    return stored_names


async def ensure_empty(store: Store, locks: ExitStack) -> tuple[str, ...]:
    """Like `ensure`, for an image without layers."""

    async def leave_empty(_staging: Staging) -> None:
        pass

    await _ensure_layer(store, EMPTY_LAYER, leave_empty, locks)
    return (EMPTY_LAYER,)


async def ensure_copy(store: Store, original_name: str, owner: Ids, locks: ExitStack) -> Path:
    """Return a locked copy of a layer, in which `owner` owns every file. Raises OSError."""

    async def copy_files(staging: Staging) -> None:
        source = store.layer(original_name)
        await in_thread(run_as_root, "copy-for", source, staging.path, owner.uid, owner.gid)

    name = f"{original_name}-{owner.uid}-{owner.gid}"
    await _ensure_layer(store, name, copy_files, locks)
    return store.layer(name)


async def ensure_real(
    store: UnpackingStore, names: Sequence[str], locks: ExitStack
) -> tuple[str, ...]:
    """Copy locked layers that have recorded owners into layers with real ones; return the names.

    The copies get names of their own, because they lack devices and the owners of symlinks.
    """
    from .pack import pack_layer  # rarely needed, and slow to import

    def pack(blob: Blob) -> AsyncGenerator[bytes]:
        return stream_in_thread(pack_layer(store.layer(blob.digest), store.owners))

    # Each blob's "digest" is the name of the layer to pack, and the diff IDs are made up. Neither
    # starts with "sha256:", so neither is verified.
    blobs = [Blob(digest=name, size=0) for name in reversed(names)]
    diff_ids = [f"recorded-{digest_of(name.encode())}" for name in reversed(names)]
    return await ensure(store, blobs, diff_ids, pack, locks)


async def create(
    store: UnpackingStore, tar: Pieces, lower_layers: Sequence[str], locks: ExitStack
) -> tuple[str, Blob]:
    """Store a new layer on top of an image's; return its name, and its digest and size.

    It stays locked until `locks` is closed. Raises ImageError.
    """
    lower_paths = [store.layer(name) for name in lower_layers]
    with store.layers.temporary() as (unpacked, lock):
        report = await run_unpacker(unpacked, lock, stream_in_thread(tar), store.owners)
        await in_thread(inherit_metadata, unpacked, lower_paths, report["implied"], store.owners)
        name = await adopt(store, unpacked, lower_layers, report["diff_id"], locks)
    return name, Blob(digest=report["diff_id"], size=report["size"])


async def adopt(
    store: UnpackingStore,
    source_directory: Path,
    lower_layers: Sequence[str],
    diff_id: str,
    locks: ExitStack,
) -> str:
    """Like `create`, but move the layer's files from a directory; return its name."""

    async def move_files(staging: Staging) -> None:
        for xattr in xattr_names(source_directory):
            if xattr in TOP_XATTRS:
                os.setxattr(staging.path, xattr, os.getxattr(source_directory, xattr))
        for entry in os.listdir(source_directory):
            (source_directory / entry).rename(staging.path / entry)

    # The name derives from the lower layers' names, not from their diff IDs. The new layer inherits
    # owners from them, and the same tar can be stored with or without its owners.
    chain_id = layer_names([*lower_layers, diff_id])[-1]
    name = store.layer_name(chain_id)
    await _ensure_layer(store, name, move_files, locks)
    return name


async def stream_in_thread(pieces: Pieces) -> AsyncGenerator[bytes]:
    """Yield in chunks what a blocking generator yields."""
    chunks = map(b"".join, batches(pieces, BATCH_BYTES))
    with closing(pieces):
        while chunk := await in_thread(lambda: next(chunks, b"")):
            yield chunk


async def _fill_from_blob(
    store: UnpackingStore,
    layer: _IncomingLayer,
    read_blob: Content,
    download_slots: asyncio.Semaphore,
    staging: Staging,
) -> None:
    """Unpack a layer at once, but complete it only after the layers that it inherits from."""
    async with download_slots:
        report = await run_unpacker(
            staging.path,
            staging.lock,
            tar=read_blob(layer.blob),
            owners=store.owners,
            error_prefix=f"layer {layer.blob.digest}: ",
        )
    _verify_digest(expected=layer.blob.digest, actual=report["digest"])
    _verify_digest(expected=layer.diff_id, actual=report["diff_id"])
    if layer.lower_task is not None:
        await asyncio.wait([layer.lower_task])  # a plain `await` would pass on a cancellation
        layer.lower_task.result()  # raises if the lower layer has failed
    lower_paths = [store.layer(name) for name in layer.lower_layers]
    await in_thread(inherit_metadata, staging.path, lower_paths, report["implied"], store.owners)


def _verify_digest(*, expected: str, actual: str) -> None:
    """Compare digests, unless only a name is known, as in an archive of `docker save`."""
    if expected.startswith("sha256:") and expected != actual:
        raise ImageError(f"layer {expected} has the wrong digest {actual}")


async def _ensure_layer(store: Store, name: str, fill: Fill, locks: ExitStack) -> None:
    """Lock an intact layer, or `fill` its locked staging directory and commit it."""
    claim = _LayerClaim(store, name, locks)
    try:
        while not await in_thread(claim.acquire):  # noqa: ASYNC110 - another process has it
            await asyncio.sleep(POLL_INTERVAL_S)
        if claim.staging is not None:
            await fill(claim.staging)
            await in_thread(claim.commit)
    finally:
        if claim.staging is not None:
            await in_thread(store.layers.abandon, claim.staging)


class _LayerClaim:
    """The lock on a layer, or on its staging directory.

    The methods store a lock instead of returning it, as a cancelled `in_thread` drops its result.
    """

    def __init__(self, store: Store, name: str, locks: ExitStack) -> None:
        self._store = store
        self._name = name
        self._locks = locks
        self.staging: Staging | None = None

    def acquire(self) -> bool:
        """Lock the intact layer, or else its staging directory; False if that is taken."""
        lock = self._store.lock_layer(self._name)
        if lock is not None:
            self._locks.callback(os.close, lock)
            if self._store.layers.check(self._name, lock):
                return True
        self.staging = self._store.layers.begin(self._name)
        return self.staging is not None

    def commit(self) -> None:
        """Move the staging directory into place as the layer, and hand its lock to `locks`."""
        assert self.staging is not None
        self._store.layers.finish(self._name, self.staging.lock)
        self._locks.callback(os.close, self.staging.lock)
        self.staging = None
