"""Reads the static pod manifest directory."""

from collections.abc import Callable
from pathlib import Path

from pybernetes.api.core_v1 import Pod
from pybernetes.client.kinds import key_of
from pybernetes.component import yaml_text
from pybernetes.linux.directory_watcher import DirectoryWatcher
from pybernetes.logs import get_logger
from pybernetes.machinery.resource import Json
from pybernetes.uninterrupted import in_thread

from ..boundaries import raise_if_exhausted
from ..config import Config
from ..core.node.settings import Settings

FILE_BYTES_MAX = 10 << 20
"""Maximum size of a manifest file. Source: kubelet's maxConfigLength."""

log = get_logger("static-pods")


async def follow_static(
    config: Config, settings: Settings, on_change: Callable[[list[Pod]], None]
) -> None:
    """Call `on_change` with all static pods, initially and whenever a manifest changes."""
    path = settings.static_pod_path or config.pod_manifest_path
    if not path:
        on_change([])
        return
    try:
        watcher = DirectoryWatcher(Path(path))
    except OSError:
        # The directory cannot be watched, so read it once. The caller retries after the error,
        # which amounts to polling.
        files = await in_thread(_list_directory, Path(path))
        on_change(await in_thread(_read_all, files, config))
        raise
    try:
        while True:
            files = await watcher.changed()
            on_change(await in_thread(_read_all, files, config))
    finally:
        watcher.close()


def _list_directory(directory: Path) -> set[Path]:
    return set(directory.iterdir()) if directory.is_dir() else set()


def _read_all(files: set[Path], config: Config) -> list[Pod]:
    """Parse each manifest file; invalid ones are logged and skipped."""
    from ..core.pods.static import static_pod  # loads the schema, so import it only if needed

    pods: list[Pod] = []
    for file in sorted(files):
        if file.name.startswith(".") or not file.is_file():
            continue
        try:
            pod = static_pod(_read_manifest(file), str(file), config.node_name, config.release)
            if key_of(pod) in map(key_of, pods):
                log.warning("another manifest has the same pod name; only one runs", path=str(file))
            pods.append(pod)
        except (OSError, ValueError) as error:
            # A lack of descriptors or memory is re-raised: skipping the file would stop its pod.
            raise_if_exhausted(error)
            log.error("could not process manifest file", path=str(file), why=str(error))
    return pods


def _read_manifest(file: Path) -> Json:
    if file.stat().st_size > FILE_BYTES_MAX:
        raise ValueError(f"larger than {FILE_BYTES_MAX} bytes")
    tree = yaml_text.parse(file.read_bytes(), strict=False)
    if not isinstance(tree, dict):
        raise ValueError(f"expected a pod, got {type(tree).__name__}")
    return tree
