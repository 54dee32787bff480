"""Loads locally built images into a cluster's nodes, without a registry, and removes images."""

import asyncio
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from pybernetes.cluster import host_isolation
from pybernetes.cluster.data_dirs import expand
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.builder.cache import BuildCache
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.core.references import DIGEST, parse
from pybernetes.engine.images import load, location
from pybernetes.engine.images.layer_store import BUILDS, LayerStore
from pybernetes.engine.images.store import ImageEntry, Store
from pybernetes.linux.temporary import temporary_directory
from pybernetes.machinery.host_restrictions import Restriction
from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.nodeagent.runtime.detect import (
    START_TIMEOUT_S,
    auto_choice,
    detect_runtime,
)

ENGINES = ("docker", "podman")
"""The container engines that may have locally built images."""
ID_PREFIX = re.compile(r"(?:sha256:)?([0-9a-f]{4,64})")


@dataclass(frozen=True, slots=True)
class Space:
    """The disk space of the layers in a cluster's image store."""

    directory: Path
    total_bytes: int
    cluster_bytes: int
    unreferenced_bytes: int
    build_cache_bytes: int
    """The cache mounts, and the layers that only the build cache has."""


def load_image(spec: ClusterSpec, source: str, name: str, *, may_be_file: bool = True) -> list[str]:
    """Load an engine's image, or an archive, into all nodes; return the image names.

    `name` is for an image that has none. Raises ClusterError.
    """
    runtime = require_images(spec)
    if runtime == "docker" and _engine_has_image("docker", source):
        return _tagged([source], name)
    if runtime == "cri" and name:
        raise ClusterError("--as is not supported with the cri runtime; use `ctr images tag`")
    with _archive(source, may_be_file=may_be_file) as archive:
        match runtime:
            case "docker":
                output = _run("docker", "load", "--quiet", "--input", str(archive))
                return _tagged([line.partition(": ")[2] for line in output.splitlines()], name)
            case "cri":
                return _import_with_ctr(spec, archive)
        try:
            return _unpack(spec, archive, name)
        except ImageError as error:
            raise ClusterError(f"{source}: {error}") from error


def require_images(spec: ClusterSpec) -> str:
    """Return the nodes' runtime. Raises ClusterError if this shell cannot give it images."""
    if (runtime := runtime_of(spec)) not in ("docker", "cri", "process"):
        raise ClusterError(f"nodes of runtime {runtime} have no images")
    if runtime == "docker":
        _require_docker()
    if runtime == "process" and spec.images == "never":
        raise ClusterError(
            "this cluster uses no images; to enable them, run `pybernetes down`, then"
            " `pybernetes up --images=auto`"
        )
    return runtime


def saved_by_runtime(
    spec: ClusterSpec, runtime: str, name: str
) -> tuple[str, Callable[[Path], object]] | None:
    """Return the ID of an image of Docker or containerd, and a function that saves it."""
    if runtime == "docker":
        if not _engine_has_image("docker", name):
            return None
        id = _run("docker", "image", "inspect", "--format={{.Id}}", "--", name).strip()
        return id, lambda path: _run("docker", "image", "save", "--output", str(path), id)
    command = ctr_images(spec)
    if not (digest := DIGEST.search(_run(*command, "list", f'name=="{name}"'))):
        return None
    return digest[0], lambda path: _run(*command, "export", str(path), name)


def images_of(spec: ClusterSpec) -> list[ImageEntry]:
    """Return the images that the nodes of a cluster have. Raises ClusterError."""
    return list(_store_of(spec).images())


def space_of(spec: ClusterSpec) -> Space:
    """Return the space that a cluster's image store uses. Raises ClusterError."""
    return _space(_store_of(spec))


def _space(store: Store) -> Space:
    sizes, referenced = store.layers.sizes()
    own = {layer for each in store.images() for layer in each.image.layers}
    mounts = sum(BuildCache(store.layers).mounts.sizes().values())
    built = store.layers.of_builds() - referenced
    groups = (own, {*sizes} - referenced - built, built)
    used, unused, cached = (sum(sizes.get(each, 0) for each in names) for names in groups)
    return Space(store.layers.path, sum(sizes.values()) + mounts, used, unused, cached + mounts)


def remove_images(spec: ClusterSpec, references: Sequence[str]) -> Iterator[str]:
    """Remove names, or images by ID, and yield a line for each. Raises ClusterError.

    An image without a name is freed once no container uses it.
    """
    store = _store_of(spec)
    entries = list(store.images())
    for entry, names in [_select(entries, each) for each in references]:
        store.untag(names)
        store.remove_nameless()
        left = next((each for each in store.images() if each.image.id == entry.image.id), None)
        if left is None:
            note = ""
        elif any("@" not in each for each in left.names):
            note = "; the image has another name"
        else:
            note = "; the image is freed once no container uses it"
        yield f"Removed {names[0] if names else entry.image.id[7:19]}{note}"


def prune_images(spec: ClusterSpec | None, *, with_names: bool) -> int:
    """Remove a cluster's unused nameless images, the layers of no cluster, and the build cache.

    Return the freed bytes. `with_names` also removes its unused images that have a name.
    """
    has_store = spec and any((spec.image_store / each).exists() for each in ("names", BUILDS))
    store = Store(spec.image_store) if spec and has_store else None
    stores = {}
    if (directory := location.configured()) is not None and directory.exists():
        stores[directory] = LayerStore(directory)
        stores[directory].open()
    if store is not None:
        store.open()
        stores[store.layers.path] = store.layers
    before = [(each, each.sizes()[0]) for each in stores.values()]
    if store is not None:
        store.remove_incomplete()
        store.remove_nameless()
        for entry in list(store.images()) if with_names else ():
            store.remove(entry.image.id)
    mounts = 0
    for each in stores.values():
        each.sweep(keep_bytes=0)
        mounts += BuildCache(each).mounts.trim(keep_bytes=0)
        BuildCache(each).trim_records(steps_max=0)
    return mounts + sum(
        size
        for each, sizes in before
        for name, size in sizes.items()
        if not each.layer(name).exists()
    )


def _select(entries: Sequence[ImageEntry], text: str) -> tuple[ImageEntry, Sequence[str]]:
    """Return the image of a name or an ID, and the names to remove. Raises ClusterError."""
    with suppress(ValueError):  # it may be an ID
        name = str(parse(text))
        for each in entries:
            if name in each.names:
                is_last = all("@" in other or other == name for other in each.names)
                is_tag = "@" not in name
                return each, (name, *each.names) if is_last and is_tag else (name,)
    prefix = ID_PREFIX.fullmatch(text)
    found = [each for each in entries if prefix and each.image.id[7:].startswith(prefix[1])]
    if len(found) != 1:
        problem = "is the start of several image IDs" if found else "is not an image of the cluster"
        raise ClusterError(f"{text} {problem}; `pybernetes images` lists them")
    return found[0], found[0].names


def _store_of(spec: ClusterSpec) -> Store:
    """Return the store of a cluster that uses the process runtime. Raises ClusterError."""
    runtime = runtime_of(spec)
    if runtime != "process":
        cache = BuildCache(LayerStore(location.for_builds() or spec.image_store))
        size_mb = _space(cache.base_images).build_cache_bytes / 1e6 if cache.path.exists() else 0
        note = f". The build cache has {size_mb:.1f} MB, which `pybernetes images prune` frees"
        raise ClusterError(
            f"the {runtime} runtime manages this cluster's images; use its own tool, such as"
            f" `docker images` or `crictl images`{note if size_mb else ''}"
        )
    store = Store(spec.image_store)
    if spec.data_dir.stat().st_uid == os.geteuid():  # root must create nothing for another user
        store.open()
    return store


def runtime_of(spec: ClusterSpec) -> str:
    """Return the nodes' runtime. If `auto` has not chosen yet, this call chooses for the nodes."""
    if spec.runtime != "auto":
        return spec.runtime
    return asyncio.run(auto_choice(spec.data_dir / "nodes" / "node-1", spec.image_store)).runtime


def _require_docker() -> None:
    """Raise ClusterError unless this shell's engine is one that the nodes can use."""
    detection = asyncio.run(detect_runtime(START_TIMEOUT_S))
    if detection.runtime != "docker":
        restriction = Restriction(detection.reason, detection.fix)
        raise ClusterError(f"this cluster's images are kept by Docker: {restriction}")


def ctr_images(spec: ClusterSpec) -> tuple[str, ...]:
    """Return the start of the commands for a cluster's images in containerd."""
    return "ctr", "-a", spec.cri_socket.removeprefix("unix://"), "-n", "k8s.io", "images"


def _import_with_ctr(spec: ClusterSpec, archive: Path) -> list[str]:
    """Import into containerd. Since 2.0, `ctr` prints whole names only with `--local`."""
    command = (*ctr_images(spec), "import")
    flags = ["--local"] if "--local" in _run(*command, "--help") else []  # 1.6 lacks it
    output = _run(*command, *flags, str(archive))
    return [line.split()[1] for line in output.splitlines() if "unpacking" in line]


def _tagged(images: list[str], name: str) -> list[str]:
    """Tag a Docker image as `name`, if that is given; return the names to report."""
    if not name:
        return images
    _run("docker", "image", "tag", "--", images[-1], name)
    return [name]


def _unpack(spec: ClusterSpec, archive: Path, name: str) -> list[str]:
    """Load an archive into the process runtime's store. Raises ImageError."""
    if not host_isolation.has_real_ids(spec):
        return load.load(spec.image_store, archive, name)
    command = (*load.PROGRAM, str(spec.image_store), str(archive), name)
    result = subprocess.run(command, capture_output=True, text=True, check=False, close_fds=False)
    if result.returncode != 0:
        raise ImageError(result.stderr.strip() or f"unpacking ended with {result.returncode}")
    return result.stdout.split()


@contextmanager
def _archive(source: str, *, may_be_file: bool) -> Iterator[Path]:
    """Yield `source` as an archive: a file or directory, or an image saved from an engine."""
    path = expand(source)
    if may_be_file and path.exists():
        yield path
        return
    engine = next((each for each in ENGINES if _engine_has_image(each, source)), None)
    if engine is None and not may_be_file:
        raise ClusterError(f'image: "{source}" not present locally')
    if engine is None:
        installed = " or ".join(each for each in ENGINES if shutil.which(each))
        where = (
            f"an image of {installed}"
            if installed
            else "an image (Docker and Podman are not installed)"
        )
        raise ClusterError(f"{source} is neither a file nor {where}")
    with temporary_directory() as directory:
        path = directory / "image.tar"
        _run(engine, "image", "save", "--output", str(path), source)
        yield path


def _engine_has_image(engine: str, image: str) -> bool:
    if shutil.which(engine) is None:
        return False
    command = (engine, "image", "inspect", "--", image)
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def _run(*command: str) -> str:
    try:
        result = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        raise ClusterError(f"{command[0]} is not installed") from error
    if result.returncode != 0:
        raise ClusterError(f"{' '.join(command[:2])}: {result.stderr.strip()}")
    return result.stdout
