"""The Service `kube-dns` and its Endpoints, through which Helm charts find cluster DNS."""

from typing import Final

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

from . import trees

NAME: Final = "kube-dns"
ADDRESS_OFFSET: Final = 10
"""Cluster DNS has the tenth address of the Service CIDR."""

_LABELS: Final = {"k8s-app": NAME, well_known.PROXY_NAME: "pybernetes-dns"}
"""The second label keeps the Service from being proxied: the DNS server listens on its address."""
_PORTS: Final = (
    {"name": "dns", "port": 53, "protocol": "UDP"},
    {"name": "dns-tcp", "port": 53, "protocol": "TCP"},
)


def service(address: str, *, is_allocated: bool) -> Json:
    """Return the `kube-dns` Service for the DNS server at `address`.

    `is_allocated` says that another Service already has this address. `kube-dns` is then headless,
    so that its name still resolves to the address, through its Endpoints.
    """
    spec = {"clusterIP": "None" if is_allocated else address, "ports": _PORTS}
    return {"metadata": {"name": NAME, "labels": _LABELS}, "spec": spec}


def endpoints(address: str) -> Json:
    """Return the Service's Endpoints."""
    subset = {"addresses": [{"ip": address}], "ports": _PORTS}
    return {"metadata": {"name": NAME, "labels": _LABELS}, "subsets": [subset]}


def is_built_in(tree: Json) -> bool:
    """Return whether a Service of this name was created by an API server, not by a user."""
    return _LABELS.items() <= trees.dict_at(tree, "metadata.labels").items()
