"""Finds the local cluster that a kubeconfig points to."""

from contextlib import suppress
from pathlib import Path

from pybernetes.client.kubeconfig import Access, KubeconfigError, default_paths, load_server
from pybernetes.component.tls import TlsFiles
from pybernetes.linux.temporary import temporary_directory

from . import data_dirs
from .spec import ClusterError, ClusterSpec


def of_kubeconfig(path: Path | None = None, context: str = "") -> ClusterSpec | None:
    """Return the cluster of a context, by default of kubectl's current one, even if it is down.

    None if that cluster is not local, or the kubeconfig is missing or invalid.
    """
    # RuntimeError: the user has no home directory.
    with (
        suppress(KubeconfigError, OSError, RuntimeError),
        temporary_directory() as scratch,
    ):
        # Look beside the kubeconfigs too, because `data_dirs.find` misses a cluster that has its
        # own --data-dir and is down or in Docker.
        kubeconfigs = [path] if path else default_paths()
        directories = [data_dirs.resolve(kubeconfig).parent for kubeconfig in kubeconfigs]
        access = load_server(scratch, path, context)  # writes an embedded CA to `scratch`
        return local_cluster(access, *directories)
    return None


def local_cluster(access: Access, *directories: Path) -> ClusterSpec | None:
    """Return the cluster that a kubeconfig's server and CA (`access`) belong to, or None.

    The data directories in `directories` are tried first, then those of the user's clusters.
    """
    with suppress(OSError, ClusterError):  # the caller may have nothing but the kubeconfig
        # Running clusters, which have a supervisor, come first. Several may match, because a
        # cluster that was restored from a backup has the port and the CA of its original.
        clusters = sorted(data_dirs.find(), key=lambda cluster: cluster.supervisor is None)
        directories += tuple(cluster.directory for cluster in clusters)
    for directory in directories:
        with suppress(OSError, ClusterError):
            spec = data_dirs.cluster_in(directory)
            if spec and not spec.worker and is_same_cluster(spec, access):
                return spec
    return None


def is_same_cluster(spec: ClusterSpec, access: Access) -> bool:
    """Return whether `access` has the cluster's port, and shares a CA with it.

    Nothing stricter works: a host has many names, and a CA rotation adds a CA.
    """
    # Without a client certificate, `access.tls` is only the path of the CA, or None.
    ca = access.tls.ca if isinstance(access.tls, TlsFiles) else access.tls
    if ca is None or not access.target.endswith(f":{spec.api_port}"):
        return False
    return not _certificates(ca).isdisjoint(_certificates(spec.pki / "ca.crt"))


def _certificates(path: Path) -> set[bytes]:
    """Return the certificates of a PEM file, in a form that is only good for comparing them."""
    without_whitespace = b"".join(path.read_bytes().split())
    return set(without_whitespace.split(b"-----ENDCERTIFICATE-----")) - {b""}
