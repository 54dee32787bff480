"""The program that a `watcher` runs when its owner has died.

    abandoned TEMPORARY_DIRECTORY MARK [DIRECTORY]

It removes the owner's test clusters, other than their logs, and its temporary directories. In a
cluster that the owner has only used, it deletes the namespaces of the owner's tests.
"""

import os
import sys
from contextlib import ExitStack
from pathlib import Path

from pybernetes.engine.host import container_files
from pybernetes.linux import temporary

from . import remains
from .errors import ClusterError
from .watcher import BORROWED, SESSION_ANNOTATION

CLUSTER_PATTERNS = ("cluster-*", "in-process-*", "*/in-process-*")
"""Where the pytest plugin and the explorer's workers put data directories."""


def remove_clusters(parent: Path) -> None:
    """Remove the test clusters in a directory, other than their logs.

    Raises ClusterError or OSError, after trying all clusters.
    """
    running = {path for path in remains.data_directories() if path.is_relative_to(parent)}
    on_disk = {path for pattern in CLUSTER_PATTERNS for path in parent.glob(pattern)}
    stopped = {path for path in on_disk - running if (path / "logs").is_dir()}
    with ExitStack() as stack:
        # The running ones come first, since the next test run may be waiting for their ports.
        for data_dir in (*stopped, *running):
            stack.callback(_remove_cluster, data_dir)


def _remove_cluster(data_dir: Path) -> None:
    remains.remove(data_dir)
    for path in list(data_dir.glob("*")):
        if path.name != "logs":
            container_files.remove(path)


def _remove_temporary(directory: Path) -> None:
    remove_clusters(directory)
    container_files.remove(directory)


def _delete_namespaces(kubeconfig: Path, session: str) -> None:
    import asyncio  # these are slow to import

    from pybernetes.api.core_v1 import Namespace
    from pybernetes.client.connection import open_connection

    async def delete() -> None:
        async with open_connection(kubeconfig) as connection:
            for namespace in (await connection.client.list(Namespace)).items:
                if namespace.metadata.annotations.get(SESSION_ANNOTATION) == session:
                    await connection.client.delete(Namespace, namespace.metadata.name)

    asyncio.run(delete())


def main(temporary_root: str, mark: str, directory: str = "") -> None:
    """Take every step, even if one fails. Raises the last step's error."""
    with ExitStack() as stack:  # the steps run in reverse order
        if directory:
            session = os.path.basename(directory)
            for link in Path(directory).glob(f"{BORROWED}*"):
                stack.callback(_delete_namespaces, link.readlink(), session)
        for path in temporary.marked(Path(temporary_root).resolve(), mark):
            stack.callback(_remove_temporary, path)
        if directory:
            stack.callback(remove_clusters, Path(directory))


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (ClusterError, OSError) as error:
        sys.exit(f"pybernetes: cannot clean up after a killed process: {error}")
