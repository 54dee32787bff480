"""Runs one build: acquires what its steps share, builds the target, and releases it all."""

from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager

from pybernetes.uninterrupted import in_thread

from ..client import Engine
from ..images import layers
from ..images.store import StoredImage, UnpackingStore
from ..spec import Mode
from .bases import BaseImages, ImageSources
from .cache import BuildCache
from .progress import Progress
from .stages import build_target
from .workspace import Request, Workspace


@asynccontextmanager
async def build(
    request: Request,
    *,
    sources: ImageSources,
    store: UnpackingStore,
    mode: Mode,
    progress: Progress,
) -> AsyncIterator[StoredImage]:
    """Yield the image, whose layers are locked during the block. Raises BuildError.

    `store` is in the directory of an opened `BuildCache`.
    """
    cache = BuildCache(store.layers)
    with ExitStack() as layer_locks:
        await layers.ensure_empty(store, layer_locks)
        engine = Engine(cache.path)
        workspace = Workspace(
            request=request,
            cache=cache,
            store=store,
            layer_locks=layer_locks,
            engine=engine,
            mode=mode,
            progress=progress,
        )
        try:
            image = await build_target(workspace, BaseImages(workspace, sources))
        finally:
            await engine.close()
        if cache.mounts.may_have_grown:  # once for the build, because it measures them all
            await in_thread(cache.mounts.trim)
        yield image.to_stored()
