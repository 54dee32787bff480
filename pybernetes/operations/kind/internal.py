"""Builds the kubeconfig of `kind get kubeconfig --internal`, which is for use in pods."""

from collections.abc import Callable
from dataclasses import replace
from ipaddress import ip_address

from pybernetes.cluster import kubeconfig
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.machinery.resource import Json


def kubeconfig_tree(spec: ClusterSpec, warn: Callable[[str], None]) -> Json:
    """Return the administrator's kubeconfig with the server's address for pods.

    Raises ClusterError if there is no such address.
    """
    address = spec.api_endpoint
    # Pods with a network of their own cannot reach the host's loopback. For them, `api_endpoint` is
    # the first node's IP instead of `api_address`, which the host uses.
    is_node_ip = address != spec.api_address
    if is_node_ip and spec.runtime == "fake":
        raise ClusterError("--internal: the runtime `fake` has no network for pods")
    if ip_address(address).is_loopback:
        if spec.privileged:  # with a node, the address would be that node's IP
            raise ClusterError(
                f"--internal: the cluster has no node, so its API server listens only on {address},"
                " which pods cannot reach"
            )
        clients = "pods of rootless clusters" if is_node_ip else "its own pods"
        warn(
            f"--internal: the cluster is rootless, so only the host and {clients} reach {address}."
            " For other pods and for Docker containers, set networking.apiServerAddress to an"
            " address of the host"
        )
    return kubeconfig.admin_tree(replace(spec, api_address=address))
