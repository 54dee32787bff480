"""Builds an image, and delivers it to a cluster or into an archive.

It may move this process into new namespaces, so only a command's own process calls it.
"""

import asyncio
import glob
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import gettempdir, mkdtemp

from pybernetes.cluster import data_dirs, file_systems, hints
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.builder.bases import ImageSources
from pybernetes.engine.builder.builder import build
from pybernetes.engine.builder.cache import BuildCache
from pybernetes.engine.builder.id_range import warn_of_stand_in_ids
from pybernetes.engine.builder.progress import Progress
from pybernetes.engine.builder.workspace import Request
from pybernetes.engine.host import container_files, directory_locks
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.engine.images import location
from pybernetes.engine.images.export import export
from pybernetes.engine.images.layer_store import LayerStore
from pybernetes.engine.images.store import StoredImage, UnpackingStore
from pybernetes.engine.spec import Mode
from pybernetes.primitives.dataclass import dataclass

from . import images
from .build_isolation import enter_isolation
from .build_sources import open_image_sources

TEMPORARY_PREFIX = "pybernetes-build-"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Builder:
    """What a build needs besides its request, once this process has entered its namespaces."""

    sources: ImageSources
    store: UnpackingStore
    mode: Mode
    progress: Progress

    def build(self, request: Request) -> AbstractAsyncContextManager[StoredImage]:
        return build(
            request, sources=self.sources, store=self.store, mode=self.mode, progress=self.progress
        )


def build_for_cluster(
    request: Request,
    names: Sequence[str],
    spec: ClusterSpec,
    report: Callable[[str], None],
    *,
    always_pull: bool,
) -> None:
    """Build an image, and give it to a cluster's nodes. Raises BuildError and ClusterError."""
    runtime = images.require_images(spec)
    if runtime == "process":
        with _prepare_builder(spec, report, always_pull=always_pull) as builder:
            asyncio.run(_build_into_store(builder, request, names))
    else:
        with temporary() as directory:
            archive = directory / "image.tar"
            build_archive(request, names, spec, archive, report, always_pull=always_pull)
            images.load_image(spec, str(archive), "")


def build_archive(
    request: Request,
    names: Sequence[str],
    spec: ClusterSpec | None,
    path: Path,
    report: Callable[[str], None],
    *,
    always_pull: bool,
) -> None:
    """Build an image into a file. Raises BuildError and ClusterError.

    The cluster only provides base images. After a failure, the previous file is still there.
    """
    for leftover in path.parent.glob(f".{glob.escape(path.name)}.*.partial"):  # of a killed build
        leftover.unlink(missing_ok=True)
    unfinished = path.with_name(f".{path.name}.{os.getpid()}.partial")
    try:
        with _prepare_builder(spec, report, always_pull=always_pull) as builder:
            asyncio.run(_build_into_file(builder, request, names, unfinished))
            unfinished.rename(path)
            builder.store.layers.flush()
    finally:
        unfinished.unlink(missing_ok=True)


async def _build_into_store(builder: _Builder, request: Request, names: Sequence[str]) -> None:
    cluster_store = builder.sources.cluster
    assert cluster_store is not None
    async with builder.build(request) as image:
        # First, or a reboot could discard the image after it has taken the previous one's names.
        builder.store.layers.flush()
        cluster_store.add(image)
        cluster_store.tag(image, names)
    cluster_store.flush()
    cluster_store.remove_nameless()


async def _build_into_file(
    builder: _Builder, request: Request, names: Sequence[str], path: Path
) -> None:
    async with builder.build(request) as image:
        with path.open("wb") as file:
            await export(builder.store, image, names, file)
        warn_of_stand_in_ids(image, builder.store, builder.progress)


@contextmanager
def _prepare_builder(
    spec: ClusterSpec | None, report: Callable[[str], None], *, always_pull: bool
) -> Iterator[_Builder]:
    if spec and spec.data_dir.stat().st_uid != os.geteuid():
        if spec.privileged and os.geteuid() == 0:  # with root_squash, root's files are nobody's
            _report_problems(file_systems.cluster_problems(spec), spec, report)
        raise ClusterError(f"{spec.data_dir} is another user's cluster; build as that user")
    # Directories are chosen first, while this process still has the user's own IDs.
    cache_directory = _lasting_cache_directory(spec)
    sources = open_image_sources(spec, always_pull=always_pull)
    cluster = spec if sources.cluster else None
    isolation = enter_isolation(cluster)
    with ExitStack() as cleanup:
        if sources.cluster:
            layers = sources.cluster.layers  # so the nodes get the image without a copy
        elif cache_directory:
            layers = LayerStore(cache_directory)
        else:
            layers = LayerStore(cleanup.enter_context(temporary()))
        is_traced = isolation.mode.is_traced
        problems = file_systems.build_problems(layers.path, cluster, is_traced=is_traced)
        _report_problems(problems, cluster, report)
        store = _open_cache(layers, isolation.owners)
        yield _Builder(sources=sources, store=store, mode=isolation.mode, progress=Progress(report))


def _lasting_cache_directory(spec: ClusterSpec | None) -> Path | None:
    """Return the layer store of a build that is not for the process runtime, if it can have one."""
    if shared := location.for_builds():
        return shared
    if spec and not data_dirs.is_in_docker(spec.data_dir):
        return spec.image_store
    return None


def _open_cache(layers: LayerStore, owners: OwnerKeeping) -> UnpackingStore:
    """Open the build cache and trim it; return the store that adds to it."""
    cache = BuildCache(layers)
    cache.open()
    # Before the build, since a killed build or an old cache may have filled the disk.
    layers.flush()  # the layers of a failed build can expire only after a flush
    cache.base_images.tidy()
    cache.trim_records()
    return UnpackingStore(cache.path, owners, borrowed_layers=layers)


def _report_problems(
    problems: Sequence[file_systems.Problem],
    cluster: ClusterSpec | None,
    report: Callable[[str], None],
) -> None:
    """Warn of what will fail on a file system. Raises ClusterError if no build can succeed."""
    for problem in problems:
        if problem.is_fatal:
            raise ClusterError(str(problem.restriction))
        warning = f"Warning: {problem.restriction}"
        report(hints.for_cluster(warning, cluster.data_dir if cluster else None))


@contextmanager
def temporary() -> Iterator[Path]:
    """Yield a temporary directory, after removing those that killed builds have left."""
    for leftover in Path(gettempdir()).glob(f"{TEMPORARY_PREFIX}*"):
        with suppress(FileNotFoundError):  # its build has just ended
            _remove_if_abandoned(leftover)
    path = Path(mkdtemp(prefix=TEMPORARY_PREFIX))
    with directory_locks.locked(path, directory_locks.SHARED, wait=True):
        try:
            yield path
        finally:
            container_files.remove(path)


def _remove_if_abandoned(directory: Path) -> None:
    if directory.lstat().st_uid != os.geteuid():
        return
    if not os.listdir(directory):  # it may be so new that its build has not locked it yet
        return
    with directory_locks.locked(directory, directory_locks.EXCLUSIVE) as lock:
        if lock is not None:
            container_files.remove(directory)
