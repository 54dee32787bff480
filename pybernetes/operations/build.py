"""Builds an image for a cluster or an archive: chooses how RUN is isolated, and delivers the image.

It may move this process into new namespaces, so only a command's own process calls it.
"""

import asyncio
import glob
import os
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import gettempdir, mkdtemp

from pybernetes.cluster import data_dirs, host_isolation
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.builder.bases import Sources
from pybernetes.engine.builder.builder import Request, build
from pybernetes.engine.builder.cache import Cache
from pybernetes.engine.host import (
    container_files,
    directory_locks,
    privileges,
    restrictions,
    user_namespace,
)
from pybernetes.engine.host.owner_keeping import REAL_OWNERS, OwnerKeeping
from pybernetes.engine.images import location
from pybernetes.engine.images.export import export
from pybernetes.engine.images.layer_store import LayerStore, is_machine_root
from pybernetes.engine.images.store import Store, UnpackingStore
from pybernetes.engine.spec import ROOT, TRACED, USER, Mode
from pybernetes.linux import mounting, namespaces, ownership_records, users
from pybernetes.machinery.host_restrictions import USE_FULL, Restriction
from pybernetes.services.nodeagent.core.images.sources import mirrors

from . import images

WITHOUT_FULL = Restriction("a rootless cluster has only one user ID without --full", USE_FULL)
UNMAPPED = Restriction(
    "newuidmap cannot map subordinate IDs for this user", "check /etc/subuid and /etc/subgid"
)
PRIVATE = ownership_records.Ownership(0, 0, stat.S_IFDIR | 0o700)
PREFIX = "pybernetes-build-"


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
    if runtime != "process":
        with temporary() as directory:
            archive = directory / "image.tar"
            build_archive(request, names, spec, archive, report, always_pull=always_pull)
            images.load_image(spec, str(archive), "")
        return

    async def run(sources: Sources, store: UnpackingStore, mode: Mode) -> None:
        assert sources.cluster is not None
        async with build(request, sources, store, mode, report) as image:
            store.layers.flush()  # or a reboot could discard it, after it has taken the names
            sources.cluster.add(image)
            sources.cluster.tag(image, names)
        sources.cluster.flush()
        sources.cluster.remove_nameless()

    with _prepared(spec, always_pull=always_pull) as prepared:
        asyncio.run(run(*prepared))


def build_archive(
    request: Request,
    names: Sequence[str],
    spec: ClusterSpec | None,
    path: Path,
    report: Callable[[str], None],
    *,
    always_pull: bool,
) -> None:
    """Build an image into a file; a cluster only provides base images. Raises as above."""
    unfinished = path.with_name(f".{path.name}.{os.getpid()}.partial")
    for left in path.parent.glob(f".{glob.escape(path.name)}.*.partial"):  # by a killed build
        left.unlink(missing_ok=True)

    async def run(sources: Sources, store: UnpackingStore, mode: Mode) -> None:
        async with build(request, sources, store, mode, report) as image:
            with unfinished.open("wb") as file:
                await export(store, image, names, file)
        unfinished.rename(path)
        store.layers.flush()

    try:
        with _prepared(spec, always_pull=always_pull) as prepared:
            asyncio.run(run(*prepared))
    finally:
        unfinished.unlink(missing_ok=True)


@contextmanager
def _prepared(
    spec: ClusterSpec | None, *, always_pull: bool
) -> Iterator[tuple[Sources, UnpackingStore, Mode]]:
    if spec and spec.data_dir.stat().st_uid != os.geteuid():
        raise ClusterError(f"{spec.data_dir} is another user's cluster; build as that user")
    is_in_docker = spec is not None and data_dirs.is_in_docker(spec.data_dir)
    runtime = "docker" if is_in_docker else images.runtime_of(spec) if spec else ""
    sources = replace(_registries(spec), always_pull=always_pull)
    shared = location.for_builds() or (spec.image_store if spec and not is_in_docker else None)
    if spec and runtime == "process":
        (store := Store(spec.image_store)).open()
        sources = replace(sources, cluster=store)
    elif spec and runtime in ("docker", "cri"):
        sources = replace(sources, runtime=partial(images.saved_by_runtime, spec, runtime))
    mode, owners = _enter(spec if sources.cluster else None)
    with ExitStack() as stack:
        if sources.cluster:
            cache = Cache(sources.cluster.layers)
        else:
            cache = Cache(LayerStore(shared or stack.enter_context(temporary())))
        cache.open()
        if mode.is_traced and not ownership_records.write(cache.path / "steps", PRIVATE):
            raise ClusterError(
                f"the file system of {cache.layers.path} cannot record owners, because it has no"
                f" extended attributes; choose another directory with {location.VARIABLE}"
            )
        cache.layers.flush()  # the layers of a failed build expire only then
        store = UnpackingStore(cache.path, owners, borrowed_layers=cache.layers)
        store.tidy()  # first, since a killed build or an old cache may have filled the disk
        cache.trim_records()
        yield sources, store, mode


@contextmanager
def temporary() -> Iterator[Path]:
    """Yield a temporary directory, after removing those that killed builds have left."""
    for left in Path(gettempdir()).glob(f"{PREFIX}*"):
        with suppress(FileNotFoundError):  # its build has just ended
            if left.lstat().st_uid == os.geteuid() and os.listdir(left):  # a new one is empty
                with directory_locks.locked(left, directory_locks.EXCLUSIVE) as lock:
                    if lock is not None:
                        container_files.remove(left)
    with directory_locks.locked(
        path := Path(mkdtemp(prefix=PREFIX)), directory_locks.SHARED, wait=True
    ):
        try:
            yield path
        finally:
            container_files.remove(path)


def _enter(spec: ClusterSpec | None) -> tuple[Mode, OwnerKeeping]:
    """Get the privileges that keep the owners of files; without them, those are recorded."""
    if not privileges.is_root():
        cause = restrictions.restriction(network=False) or host_isolation.user_id_restriction(spec)
        cause = cause or (WITHOUT_FULL if spec and not spec.is_rootless_full else None)
        if cause := cause or (None if namespaces.succeeds(_enter_users) else UNMAPPED):
            if not restrictions.can_trace():
                raise ClusterError(f"cannot build without ptrace, because {cause}")
            return TRACED, OwnerKeeping(traced_because=cause)
        _enter_users()
    namespaces.unshare(namespaces.MOUNT)  # its mounts end with it
    mounting.change("/", mounting.MS.REC | mounting.MS.SLAVE)
    return ROOT if is_machine_root() else USER, REAL_OWNERS


def _enter_users() -> None:
    on_host = user_namespace.host_ids()
    users.enter_own()
    user_namespace.record_entry(on_host)
    if not user_namespace.has_subordinate_ids():
        raise OSError(UNMAPPED.cause)


def _registries(spec: ClusterSpec | None) -> Sources:
    """Return the settings with which a node pulls, and the logins of the cluster or the user."""
    env = {**os.environ, **(spec.environment if spec else {})}
    mirror_hosts, insecure = (
        [*filter(None, env.get(f"PYBERNETES_NODEAGENT_{name}", "").split(","))]
        for name in ("REGISTRY_MIRRORS", "INSECURE_REGISTRIES")
    )
    of_kind = (
        spec.kind_nodes[0].get("registries", ((), ())) if spec and spec.kind_nodes else ((), ())
    )
    own = Path(os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker"), "config.json")
    login = Path(spec.docker_login) if spec and spec.docker_login else own
    try:
        pairs = mirrors([*mirror_hosts, *of_kind[0]])
    except ValueError as error:
        raise ClusterError(str(error)) from error
    return Sources(
        insecure=[*insecure, *of_kind[1]],
        mirrors=pairs,
        docker_login=login if os.path.exists(login) else None,
    )
