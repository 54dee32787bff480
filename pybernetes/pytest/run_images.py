"""The images that a pytest run has built or loaded, which each of its clusters gets.

An image is built or loaded once, for one cluster. The others get a copy from that cluster's image
store, because the files and the tags that it came from may have changed since. Other processes do
the work, because it needs forks, which are not safe in a process that has threads.
"""

import os
from pathlib import Path
from threading import Lock
from typing import NamedTuple, Protocol

from pybernetes import own_process
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.operations.faults import service_faults

COPY_PROGRAM = own_process.command("pybernetes.operations.images.copy")
LOADED_PREFIX = "Loaded "
"""What `pybernetes load` prints before the name of each image."""


class _Cluster(Protocol):
    kubeconfig: Path
    spec: ClusterSpec | None
    container: str
    is_closed: bool


class _Build(NamedTuple):
    arguments: tuple[str, ...]
    error: str = ""


class RunImages:
    """Builds, loads and copies a run's images. Its methods block, and raise ClusterError."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._clusters: list[_Cluster] = []
        self._last_build_by_tag: dict[str, _Build] = {}
        self._store_by_name: dict[str, Path] = {}
        """The image store of the cluster that got each image first."""

    def build(self, cluster: _Cluster, tag: str, arguments: tuple[str, ...]) -> None:
        """Run `pybernetes build`, unless the tag's last build had the same arguments."""
        with self._lock:
            last_build = self._last_build_by_tag.get(tag)
            if last_build and last_build.arguments == arguments:
                if last_build.error:
                    raise ClusterError(last_build.error)
                return
            try:
                service_faults.run("build", _flag_for(cluster), f"--tag={tag}", *arguments)
            except ClusterError as error:  # later tests fail at once, without building again
                self._last_build_by_tag[tag] = _Build(arguments, str(error))
                raise
            self._share([tag], origin=cluster)
            self._last_build_by_tag[tag] = _Build(arguments)

    def load(self, cluster: _Cluster, source: str) -> None:
        """Run `pybernetes load`."""
        with self._lock:
            output = service_faults.run("load", _flag_for(cluster), "--", source)
            lines = [line for line in output.splitlines() if line.startswith(LOADED_PREFIX)]
            self._share([line.removeprefix(LOADED_PREFIX) for line in lines], origin=cluster)

    def give_all_to(self, cluster: _Cluster) -> None:
        """Give a new cluster the run's images: those so far, and all later ones.

        Another user's cluster gets none, since only its owner can write to its image store.
        """
        if not takes_images(cluster) or cluster.kubeconfig.parent.stat().st_uid != os.geteuid():
            return
        with self._lock:
            self._forget_deleted()
            for name, store in self._store_by_name.items():
                _copy(name, store, target=cluster)
            self._clusters.append(cluster)

    def are_in(self, store: Path) -> bool:
        """Return whether later clusters need an image of this image store."""
        return store in self._store_by_name.values()

    def _forget_deleted(self) -> None:
        """Forget the images of the clusters that a test has deleted, so that it can build again."""
        for name, store in list(self._store_by_name.items()):
            if not store.parent.exists():
                del self._store_by_name[name]
                self._last_build_by_tag.pop(name, None)

    def _share(self, names: list[str], *, origin: _Cluster) -> None:
        store = origin.spec.image_store if origin.spec else origin.kubeconfig.parent / "images"
        self._clusters = [cluster for cluster in self._clusters if not cluster.is_closed]
        others = [cluster for cluster in self._clusters if cluster is not origin]
        for name in names:
            self._store_by_name.pop(name, None)  # of two spellings of a name, the later one wins
            self._store_by_name[name] = store
            for cluster in others:
                _copy(name, store, target=cluster)


def takes_images(cluster: _Cluster) -> bool:
    """Return whether a cluster's nodes run images, and this machine can give them some."""
    if (spec := cluster.spec) is None:
        return bool(cluster.container)
    is_on_host_files = spec.runtime == "process" and spec.images == "never"
    return spec.runtime != "fake" and not is_on_host_files


def _copy(name: str, store: Path, *, target: _Cluster) -> None:
    if target.spec is None:  # only `load` reaches a cluster in Docker
        service_faults.run("load", _flag_for(target), "--", name)
    else:
        service_faults.run(str(store), name, str(target.kubeconfig.parent), command=COPY_PROGRAM)


def _flag_for(cluster: _Cluster) -> str:
    return f"--data-dir={cluster.kubeconfig.parent}"
