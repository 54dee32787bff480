"""Names that cluster DNS shares with other components."""

from typing import Final

HOST_NAMES: Final = ("host.docker.internal", "host.k3d.internal", "host.minikube.internal")
"""The names at which pods reach the machine that they run on."""

COREDNS_CONFIG_MAPS: Final = ("coredns", "coredns-custom")
"""The ConfigMaps in kube-system that have the syntax of a Corefile, in the order of their rules."""
