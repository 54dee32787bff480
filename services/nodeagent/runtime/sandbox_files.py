"""The files that a pod's containers share, for runtimes that are separate daemons, such as Docker.

Each pod has a directory below the `root` of `SandboxFiles`:

- `UID/{resolv.conf,hosts,hostname}`: mounted under /etc
- `UID/sandbox.json`: the SandboxConfig, from which containers are configured
"""

from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from posixpath import normpath

import orjson

from pybernetes.linux.removal import remove_tree

from ..core.resources.storage import SHARED, Storage
from ..host.disks import files_usage
from .protocol import BoundMount, ContainerConfig, SandboxConfig

ETC = ("resolv.conf", "hosts", "hostname")
SANDBOX = "sandbox.json"


class SandboxFiles:
    """The sandbox files of one node."""

    def __init__(self, root: Path) -> None:
        self._root = root.absolute()

    def pods(self) -> set[str]:
        """Return the UIDs of the pods that have a directory."""
        return {path.name for path in self._root.glob("*")}

    def folder(self, uid: str) -> Path:
        """Return a pod's directory."""
        return self._root / uid

    def save(self, pod: SandboxConfig) -> None:
        """Write a pod's files."""
        directory = self.folder(pod.uid)
        directory.mkdir(parents=True, exist_ok=True, mode=0o755)
        texts = (pod.resolv_conf, pod.hosts, f"{pod.hostname}\n")
        for name, text in zip(ETC, texts, strict=True):
            if text:
                (directory / name).write_text(text, "utf-8")
                (directory / name).chmod(0o644)  # whatever the umask
        (directory / SANDBOX).write_bytes(orjson.dumps(asdict(pod)))

    def load(self, uid: str) -> SandboxConfig:
        """Return a pod's SandboxConfig; a placeholder with only the UID if none is saved."""
        try:
            return SandboxConfig(**orjson.loads((self.folder(uid) / SANDBOX).read_bytes()))
        except FileNotFoundError:
            return SandboxConfig(uid=uid, name="", namespace="", hostname="", ip="")

    def mounts(self, uid: str, config: ContainerConfig) -> Iterator[BoundMount]:
        """Yield a container's mounts, plus the shared files that it does not override."""
        targets = {normpath(mount.target) for mount in config.mounts}
        for name in ETC:
            path = self.folder(uid) / name
            if path.exists() and f"/etc/{name}" not in targets:
                read_only = config.security.read_only_root and name != "hosts"
                yield BoundMount(str(path), f"/etc/{name}", read_only)
        yield from config.mounts

    def storage(self, uid: str) -> dict[str, Storage]:
        """Return the disk usage of the shared files, which containers can write to.

        Usage is reported by container name. These files belong to no container, so their key is
        SHARED.
        """
        return {SHARED: Storage(files_usage(self.folder(uid) / name for name in ETC))}

    def remove(self, uid: str) -> None:
        """Remove a pod's directory if it exists."""
        remove_tree(self.folder(uid))
