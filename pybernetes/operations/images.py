"""Loads locally built images into a cluster's nodes, without a registry."""

import asyncio
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from pybernetes.cluster import host_isolation
from pybernetes.cluster.data_dirs import expand
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.machinery.host_restrictions import Restriction
from pybernetes.services.nodeagent.core.images.manifests import ImageError
from pybernetes.services.nodeagent.images.store import ImageEntry, Store
from pybernetes.services.nodeagent.node.runtimes import auto_choice
from pybernetes.services.nodeagent.runtime.detect import START_TIMEOUT_S, detect_runtime
from pybernetes.services.nodeagent.runtime.process import load

ENGINES = ("docker", "podman")
"""The container engines that may have locally built images."""


def load_image(spec: ClusterSpec, source: str, name: str, *, may_be_file: bool = True) -> list[str]:
    """Load an engine's image, or an archive, into all nodes; return the image names.

    `name` is for an image that has none. Raises ClusterError.
    """
    runtime = _runtime_of(spec)
    if runtime == "docker":
        _require_docker()
        if _engine_has_image("docker", source):
            return _tagged([source], name)
    if runtime == "cri" and name:
        raise ClusterError("--as is not supported with the cri runtime; use `ctr images tag`")
    if runtime == "process" and spec.images == "never":
        raise ClusterError(
            "this cluster uses no images; to enable them, run `pybernetes down`, then"
            " `pybernetes up --images=auto`"
        )
    with _archive(source, may_be_file=may_be_file) as archive:
        match runtime:
            case "docker":
                output = _run("docker", "load", "--quiet", "--input", str(archive))
                return _tagged([line.partition(": ")[2] for line in output.splitlines()], name)
            case "cri":
                return _import_with_ctr(spec.cri_socket, archive)
            case "process":
                try:
                    return _unpack(spec, archive, name)
                except ImageError as error:
                    raise ClusterError(f"{source}: {error}") from error
    raise ClusterError(f"nodes of runtime {runtime} have no images")


def images_of(spec: ClusterSpec) -> list[ImageEntry]:
    """Return the images that the nodes of a cluster have. Raises ClusterError."""
    runtime = _runtime_of(spec)
    if runtime != "process":
        raise ClusterError(
            f"the {runtime} runtime manages this cluster's images; use its own tool, such as"
            " `docker images` or `crictl images`"
        )
    (store := Store(spec.image_store)).open()
    return list(store.images())


def _runtime_of(spec: ClusterSpec) -> str:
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


def _import_with_ctr(socket: str, archive: Path) -> list[str]:
    """Import into containerd. Since 2.0, `ctr` prints whole names only with `--local`."""
    command = ("ctr", "-a", socket.removeprefix("unix://"), "-n", "k8s.io", "images", "import")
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
    with TemporaryDirectory(prefix="pybernetes-") as directory:
        path = Path(directory) / "image.tar"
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
