"""Paths under /var/lib/kubelet, in a node's data directory."""

from pybernetes.services.nodeagent.core.volumes import kubelet_dir


def test_a_data_directory_in_the_kubelet_directory_is_not_mapped_again() -> None:
    path = kubelet_dir.PATH / "volumes"
    assert kubelet_dir.on_host(path, kubelet_dir.PATH) == path
