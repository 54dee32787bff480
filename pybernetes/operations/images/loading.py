"""Loads images of this machine, and archives, into a cluster's nodes without a registry.

The nodes' runtime decides how: `docker load` for "docker", `ctr images import` for "cri", and our
own image store for "process".
"""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from pybernetes.cluster import host_isolation
from pybernetes.cluster.data_dirs import expand
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.core import references
from pybernetes.engine.core.configuration import architecture_of
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.host.owner_keeping import detect_owner_keeping
from pybernetes.engine.images import load
from pybernetes.engine.images.built import DAMAGED, BuiltImage
from pybernetes.engine.images.layer_kinds import kind as layer_kind
from pybernetes.engine.images.store import EMPTY_LAYER, DamagedImage, Store, has_owners
from pybernetes.formats.platforms import architecture_mismatch
from pybernetes.machinery.diagnosed_messages import USE_LOCAL_IMAGE
from pybernetes.machinery.host_restrictions import USE_IMAGES, Restriction
from pybernetes.services.nodeagent.runtime.detect import (
    START_TIMEOUT_S,
    auto_choice,
    detect_runtime,
)

from . import local_images
from .docker_loads import record_loaded
from .local_images import EngineImage, run_tool


def load_image(
    spec: ClusterSpec,
    source: str,
    name: str,
    *,
    may_be_file: bool = True,
    report: Callable[[str], None] = lambda _line: None,
) -> list[str]:
    """Load an image of this machine, or an archive, into all nodes; return the image names.

    `name`, from `--as`, replaces the image's own names unless it is empty. `report` gets notes and
    warnings. Raises ClusterError.
    """
    runtime = require_images(spec)
    if runtime == "cri" and name:
        raise ClusterError("--as is not supported with the cri runtime; use `ctr images tag`")
    try:
        if may_be_file and _means_archive(source, runtime):
            names = _load_archive(spec, runtime, expand(source), name)
        elif image := _choose_local_image(spec, runtime, source, report):
            names = load_local_image(spec, runtime, image, name)
        elif may_be_file and expand(source).exists():  # not an archive; the attempt explains why
            names = _load_archive(spec, runtime, expand(source), name)
        elif may_be_file:
            raise ClusterError(local_images.describe_missing(source))
        else:
            raise ClusterError(f'image: "{source}" not present locally')
    except ImageError as error:
        raise ClusterError(f"{source}: {error}") from error
    if runtime == "docker":
        docker_images = [EngineImage("docker", loaded_name) for loaded_name in names]
        record_loaded(spec, docker_images)  # so that the nodes do not try to pull them
        for docker_image in docker_images:
            if docker_image.exists():
                _warn_of_architecture(docker_image.name, docker_image.architecture(), report)
    elif runtime == "process":  # with CRI, `ctr` checks the architecture itself
        for loaded_name in names:
            if stored := Store(spec.image_store).find(loaded_name):
                _warn_of_architecture(loaded_name, architecture_of(stored.document), report)
    for warning in pull_warnings(spec, names):
        report(warning)
    return names


def pull_warnings(spec: ClusterSpec, names: Iterable[str]) -> list[str]:
    """Return a warning for each name of a built or loaded image that pods pull by default."""
    if not spec.strict:
        return []
    return [
        f"Warning: the nodes have {name}, but a pod pulls the tag latest by default, as on kind."
        f" {USE_LOCAL_IMAGE}."
        for name in names
        if name.endswith(":latest") or ":" not in name.rpartition("/")[2]
    ]


def _means_archive(source: str, runtime: str) -> bool:
    """Return whether a source is an archive. On Docker, an image of that name comes first."""
    if runtime == "docker" and EngineImage("docker", source).exists():
        return False
    return local_images.is_archive(expand(source))


def _choose_local_image(
    spec: ClusterSpec, runtime: str, name: str, report: Callable[[str], None]
) -> BuiltImage | EngineImage | None:
    """Return the image of this name that should be loaded; None if this machine has none."""
    if runtime == "docker":
        # Compare Docker and Podman: Docker's image may be a stale copy loaded from Podman.
        return local_images.choose_newest(name, local_images.find_in_engines(name), spec, report)
    return local_images.choose(name, spec, report)


def load_local_image(
    spec: ClusterSpec, runtime: str, image: BuiltImage | EngineImage, new_name: str
) -> list[str]:
    """Load a local image, through an archive unless the runtime can use it in place.

    Returns its names in the cluster.
    """
    if isinstance(image, EngineImage) and image.engine == runtime:  # it is in Docker already
        return _tag_in_docker([image.name], new_name)
    if isinstance(image, BuiltImage) and runtime == "process":
        name_in_cluster = local_images.qualified_name(new_name) if new_name else image.name
        if _share_layers(spec, image, name_in_cluster):
            return [name_in_cluster]
    with local_images.temporary_archive(image) as archive:
        names = _load_archive(spec, runtime, archive, new_name)
    if new_name or not names:
        return names
    # Podman may expand the typed name differently than pods do, such as to localhost/NAME.
    alias = references.alias_for(typed=image.name, actual=names[-1])
    if alias is None:
        return names
    _add_name(spec, runtime, names[-1], alias)
    return [*names, alias]


def _share_layers(spec: ClusterSpec, built: BuiltImage, name: str) -> bool:
    """Give a cluster a built image without a copy; False if it cannot use those layers."""
    store = Store(spec.image_store)
    store.open()
    has_same_layer_store = store.layers.path == built.store.layers.path
    if not (has_same_layer_store and _can_use_layers(spec, built.image.layers)):
        return False
    image = replace(built.image, built_at=None)
    with ExitStack() as locks:  # until the image has a name, only the locks keep its layers
        try:
            if not store.lock_layers(image, locks):
                return False
        except DamagedImage as error:
            raise ImageError(DAMAGED) from error
        store.add(image)
        store.tag(image, [name])
    store.flush()
    store.tidy()
    return True


def _can_use_layers(spec: ClusterSpec, layers: tuple[str, ...]) -> bool:
    """Return whether these layers store their files' owners as the cluster's own layers do.

    A layer's name shows that. Its first letter says how it was unpacked: by root, by a plain user,
    or with the owners *recorded* in extended attributes. A suffix marks files with real owners from
    the user's subordinate IDs.
    """
    owners = detect_owner_keeping()
    needs_owners = host_isolation.has_real_ids(spec) and not owners.are_recorded
    return all(
        layer.startswith(layer_kind(owners)) and has_owners(layer) == needs_owners
        for layer in layers
        if layer != EMPTY_LAYER
    )


def _load_archive(spec: ClusterSpec, runtime: str, archive: Path, new_name: str) -> list[str]:
    match runtime:
        case "docker":
            output = run_tool("docker", "load", "--quiet", "--input", str(archive))
            # Each line is "Loaded image: NAME" or "Loaded image ID: ID".
            loaded = [line.partition(": ")[2] for line in output.splitlines()]
            return _tag_in_docker(loaded, new_name)
        case "cri":
            return _import_with_ctr(spec, archive)
    return _load_into_store(spec, archive, new_name)


def _add_name(spec: ClusterSpec, runtime: str, loaded_name: str, alias: str) -> None:
    match runtime:
        case "docker":
            _tag_in_docker([loaded_name], alias)
        case "cri":
            run_tool(*ctr_images(spec), "tag", "--force", loaded_name, alias)
        case _:
            store = Store(spec.image_store)
            image = store.find(loaded_name)
            if image is None:
                raise ImageError("the image has just been removed")
            store.tag(image, [alias])
            store.flush()


def _warn_of_architecture(name: str, architecture: str, report: Callable[[str], None]) -> None:
    """Report an image whose CPU architecture is not this machine's."""
    if mismatch := architecture_mismatch(architecture):
        report(f"Warning: {name} {mismatch}. Its programs run only if the kernel has an emulator.")


def require_images(spec: ClusterSpec) -> str:
    """Return the nodes' runtime. Raises ClusterError if images cannot be loaded into it."""
    runtime = runtime_of(spec)
    if runtime not in ("docker", "cri", "process"):
        raise ClusterError(f"nodes of runtime {runtime} have no images")
    if runtime == "docker":
        _require_docker()
    if runtime == "process" and spec.images == "never":
        raise ClusterError(f"this cluster uses no images; run `{USE_IMAGES}`")
    return runtime


def find_in_runtime(
    spec: ClusterSpec, runtime: str, name: str
) -> tuple[str, Callable[[Path], object]] | None:
    """Return the ID of an image of Docker or containerd, and a function that saves it.

    Returns None if the runtime has no image of that name.
    """
    if runtime == "docker":
        image = EngineImage("docker", name)
        if not image.exists():
            return None
        image_id = image.id()
        return image_id, EngineImage("docker", image_id).save
    command = ctr_images(spec)
    listing = run_tool(*command, "list", f'name=="{name}"')
    digest = references.DIGEST.search(listing)
    if not digest:
        return None
    return digest[0], lambda path: run_tool(*command, "export", str(path), name)


def runtime_of(spec: ClusterSpec) -> str:
    """Return the nodes' runtime.

    If it is `auto` and no node has chosen yet, choose as the first node would, and record the
    choice for all nodes.
    """
    if spec.runtime != "auto":
        return spec.runtime
    return asyncio.run(auto_choice(spec.image_store)).runtime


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
    flags = ["--local"] if "--local" in run_tool(*command, "--help") else []  # 1.6 lacks it
    output = run_tool(*command, *flags, str(archive))
    # Each image has a line "unpacking NAME (DIGEST)...".
    return [line.split()[1] for line in output.splitlines() if "unpacking" in line]


def _tag_in_docker(images: list[str], new_name: str) -> list[str]:
    """Tag a Docker image as `new_name`, if that is given; return the names to report."""
    if not new_name:
        return images
    run_tool("docker", "image", "tag", "--", images[-1], new_name)
    return [new_name]


def _load_into_store(spec: ClusterSpec, archive: Path, new_name: str) -> list[str]:
    """Load an archive into the process runtime's store. Raises ImageError."""
    if host_isolation.has_real_ids(spec):  # pods run as subordinate IDs, which must own the files
        return load.load_in_user_namespace(spec.image_store, archive, new_name)
    return load.load(spec.image_store, archive, new_name)
