"""Runs one build: acquires what its steps share, builds the target, and releases it all."""

from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress

from pybernetes.uninterrupted import in_thread

from ..client import Engine
from ..images import layers
from ..images.store import StoredImage, UnpackingStore
from ..spec import Mode
from .bases import BaseImages, ImageSources
from .cache import BuildCache
from .core.errors import BuildError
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
    """Build an image and yield it. Raises BuildError.

    The image's layers are locked against removal during the block. The caller must have opened the
    `BuildCache` in whose directory `store` is. `mode` says how the commands of RUN are isolated.
    """
    cache = BuildCache(store.layers)
    with ExitStack() as layer_locks:
        await layers.ensure_empty(store, layer_locks)  # for images without layers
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
        except BuildError:  # Ctrl-C is not caught, so that it does not wait for the trimming
            with suppress(OSError):  # the step's error matters more
                await _trim_cache_mounts(cache)
            raise
        finally:
            await engine.close()
        await _trim_cache_mounts(cache)
        yield image.to_stored()


async def _trim_cache_mounts(cache: BuildCache) -> None:
    """Enforce the cache mounts' size limit. It runs once per build, because measuring is slow."""
    if cache.mounts.may_have_grown:
        await in_thread(cache.mounts.trim)
