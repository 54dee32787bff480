"""Builds a container image for `pybernetes build`, and delivers it to one of three places.

`build_for_cluster` gives it to a cluster's nodes. With the process runtime it is built straight
into their image store; Docker and CRI runtimes load it from a temporary archive. `build_for_user`
keeps it among the user's images. `build_archive` writes it to a file.

A build may move this process into new namespaces, so only a command's own process calls these.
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
from pybernetes.engine.images import built, location
from pybernetes.engine.images.export import export
from pybernetes.engine.images.layer_store import LayerStore
from pybernetes.engine.images.store import StoredImage, UnpackingStore
from pybernetes.engine.spec import Mode
from pybernetes.primitives.dataclass import dataclass

from . import loading
from .build_isolation import enter_isolation
from .build_sources import open_image_sources

TEMPORARY_PREFIX = "pybernetes-build-"


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildJob:
    """A build as the user has asked for it, apart from where its image goes."""

    request: Request
    names: Sequence[str]
    """The image's fully qualified names."""
    always_pull: bool
    report: Callable[[str], None]
    """Gets each line of the build's output."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Builder:
    """What a job needs, once this process has entered its namespaces."""

    job: BuildJob
    sources: ImageSources
    """Where base images come from: `cluster` is the nodes' store, if any, and `user` the user's."""
    store: UnpackingStore
    mode: Mode
    """How the containers of `RUN` instructions are isolated."""
    progress: Progress

    def build_image(self) -> AbstractAsyncContextManager[StoredImage]:
        return build(
            self.job.request,
            sources=self.sources,
            store=self.store,
            mode=self.mode,
            progress=self.progress,
        )

    async def write_archive(self, image: StoredImage, path: Path) -> str:
        """Write a built image to a file; return the ID that it has there."""
        with path.open("wb") as file:
            image_id = await export(self.store, image, self.job.names, file)
        warn_of_stand_in_ids(image, self.store, self.progress)
        return image_id

    def record_for_load(self, image: StoredImage) -> None:
        """Record a cluster's new image, so that `pybernetes load` can give it to other clusters."""
        layers = self.store.layers
        built.add_for_cluster(layers, image, self.job.names, user_images=self.sources.user)


def build_for_user(job: BuildJob) -> str:
    """Build an image without a cluster; return its ID. Raises BuildError and ClusterError."""
    if location.for_builds() is None:
        raise ClusterError(
            "an image without a cluster needs the shared image store, which is turned off or"
            f" cannot be in your home; set {location.VARIABLE} to a directory on a local disk"
        )
    with _prepare_builder(job, spec=None) as builder:
        return asyncio.run(_build_into_user_store(builder))


def build_for_cluster(job: BuildJob, spec: ClusterSpec) -> str:
    """Build an image for a cluster's nodes; return its ID. Raises BuildError and ClusterError."""
    runtime = loading.require_images(spec)
    if runtime == "process":
        with _prepare_builder(job, spec) as builder:
            return asyncio.run(_build_into_cluster_store(builder))
    with temporary_build_directory() as directory:
        archive = directory / "image.tar"
        image_id = build_archive_for_load(job, spec, archive)
        loading.load_image(spec, str(archive), name="")
    return image_id


def build_archive_for_load(job: BuildJob, spec: ClusterSpec, path: Path) -> str:
    """Build an image into a temporary file that the caller loads into the cluster; return its ID.

    The image is also recorded, so that `load` can give it to other clusters. Raises BuildError and
    ClusterError.
    """
    with _prepare_builder(job, spec) as builder:
        image_id = asyncio.run(_build_into_file_and_record(builder, path))
        builder.store.layers.flush()
    return image_id


def build_archive(job: BuildJob, spec: ClusterSpec | None, path: Path) -> str:
    """Build an image into a file; return its ID. Raises BuildError and ClusterError.

    The cluster only provides base images. After a failure, the previous file is still there.
    """
    for leftover in path.parent.glob(f".{glob.escape(path.name)}.*.partial"):  # of a killed build
        leftover.unlink(missing_ok=True)
    unfinished = path.with_name(f".{path.name}.{os.getpid()}.partial")
    try:
        with _prepare_builder(job, spec) as builder:
            image_id = asyncio.run(_build_into_file(builder, unfinished))
            unfinished.rename(path)
            builder.store.layers.flush()
    finally:
        unfinished.unlink(missing_ok=True)
    return image_id


async def _build_into_user_store(builder: _Builder) -> str:
    async with builder.build_image() as image:
        built.add_for_user(builder.store.layers, image, builder.job.names)
    return image.id


async def _build_into_cluster_store(builder: _Builder) -> str:
    cluster_store = builder.sources.cluster
    assert cluster_store is not None
    async with builder.build_image() as image:
        # Flush the layers first. Otherwise a reboot could discard the new image after it has taken
        # the previous image's names.
        builder.store.layers.flush()
        cluster_store.add(image)
        cluster_store.tag(image, builder.job.names)
        builder.record_for_load(image)
    cluster_store.flush()
    cluster_store.remove_nameless()
    return image.id


async def _build_into_file(builder: _Builder, path: Path) -> str:
    async with builder.build_image() as image:
        return await builder.write_archive(image, path)


async def _build_into_file_and_record(builder: _Builder, path: Path) -> str:
    async with builder.build_image() as image:
        image_id = await builder.write_archive(image, path)
        builder.record_for_load(image)
    return image_id


@contextmanager
def _prepare_builder(job: BuildJob, spec: ClusterSpec | None) -> Iterator[_Builder]:
    """Enter the build's namespaces and open its stores. Raises ClusterError."""
    if spec and spec.data_dir.stat().st_uid != os.geteuid():
        # The cause may be NFS with root_squash, which gives root's files to `nobody`.
        if spec.privileged and os.geteuid() == 0:
            _report_problems(file_systems.cluster_problems(spec), spec, job.report)
        raise ClusterError(f"{spec.data_dir} is another user's cluster; build as that user")
    # Directories are chosen first, while this process still has the user's own IDs.
    cache_directory = _lasting_cache_directory(spec)
    sources = open_image_sources(spec, always_pull=job.always_pull)
    process_runtime_spec = spec if sources.cluster else None
    isolation = enter_isolation(process_runtime_spec)
    with ExitStack() as cleanup:
        if sources.cluster:
            layers = sources.cluster.layers  # so the nodes get the image without a copy
        elif cache_directory:
            layers = LayerStore(cache_directory)
        else:
            layers = LayerStore(cleanup.enter_context(temporary_build_directory()))
        is_traced = isolation.mode.is_traced
        problems = file_systems.build_problems(
            layers.path, process_runtime_spec, is_traced=is_traced
        )
        _report_problems(problems, process_runtime_spec, job.report)
        store = _open_cache(layers, isolation.owners)
        yield _Builder(
            job=job,
            sources=sources,
            store=store,
            mode=isolation.mode,
            progress=Progress(job.report),
        )


def _lasting_cache_directory(spec: ClusterSpec | None) -> Path | None:
    """Return a directory that keeps layers between builds; None if there is none.

    A build for the process runtime uses the cluster's own layer store instead.
    """
    if shared_directory := location.for_builds():
        return shared_directory
    if spec and not data_dirs.is_in_docker(spec.data_dir):
        return spec.image_store
    return None


def _open_cache(layers: LayerStore, owners: OwnerKeeping) -> UnpackingStore:
    """Open the build cache and trim it; return the store that adds to it."""
    cache = BuildCache(layers)
    cache.open()
    # Trim before the build, because a killed build or an old cache may have filled the disk.
    layers.flush()  # the layers of a failed build can expire only after a flush
    cache.base_images.tidy()
    cache.trim_records()
    return UnpackingStore(cache.path, owners, borrowed_layers=layers)


def _report_problems(
    problems: Sequence[file_systems.Problem],
    spec: ClusterSpec | None,
    report: Callable[[str], None],
) -> None:
    """Warn of what will fail on a file system. Raises ClusterError if no build can succeed."""
    for problem in problems:
        if problem.is_fatal:
            raise ClusterError(str(problem.restriction))
        warning = f"Warning: {problem.restriction}"
        report(hints.for_cluster(warning, spec.data_dir if spec else None))


@contextmanager
def temporary_build_directory() -> Iterator[Path]:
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
        if lock is not None:  # no running build holds its shared lock
            container_files.remove(directory)
