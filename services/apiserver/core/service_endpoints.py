"""The Endpoints and EndpointSlices of the Services that API servers maintain themselves. Pure."""

import ipaddress
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

SERVICE: Final = "kubernetes"
PORT_NAME: Final = "https"

PORTS: Final = {"kube-scheduler": 10259, "kube-controller-manager": 10257, "kube-proxy": 10256}
"""The default port of each component."""

Endpoint = tuple[str, int]
"""Address and port."""


def subsets(endpoints: Iterable[Endpoint], port_name: str) -> list[Json]:
    """Return the subsets of an Endpoints object: one for each port."""
    return [
        {
            "addresses": [{"ip": address} for address in addresses],
            "ports": [{"name": port_name, "port": port, "protocol": "TCP"}],
        }
        for port, addresses in _group_addresses(endpoints, lambda address, port: port)
    ]


def kubernetes_endpoints(servers: Iterable[Endpoint]) -> Json:
    """Return the Endpoints of the `kubernetes` Service."""
    labels = {well_known.SKIP_MIRROR: "true"}
    return {"metadata": {"name": SERVICE, "labels": labels}, "subsets": subsets(servers, PORT_NAME)}


def kubernetes_slices(servers: Iterable[Endpoint]) -> list[Json]:
    """Return the `kubernetes` Service's EndpointSlices: one per API server port and IP family.

    The first is named `kubernetes`. Any others have names such as `kubernetes-ipv6-6443`.
    """
    groups = _group_addresses(
        servers, lambda address, port: (ipaddress.ip_address(address).version, port)
    )
    return [
        {
            "metadata": {
                "name": f"{SERVICE}-ipv{family}-{port}" if index else SERVICE,
                "labels": {well_known.SERVICE_NAME: SERVICE},
            },
            "addressType": f"IPv{family}",
            "endpoints": [
                {"addresses": [address], "conditions": {"ready": True}} for address in addresses
            ],
            "ports": [{"name": PORT_NAME, "port": port, "protocol": "TCP"}],
        }
        for index, ((family, port), addresses) in enumerate(groups)
    ]


def is_extra_slice(name: str) -> bool:
    """Return whether `kubernetes_slices` gives this name to a slice after the first."""
    return name.startswith(f"{SERVICE}-ipv")


def _group_addresses[K: (int, tuple[int, int])](
    endpoints: Iterable[Endpoint], key: Callable[[str, int], K]
) -> list[tuple[K, list[str]]]:
    """Group the endpoints' addresses by `key(address, port)`. Groups and addresses are sorted."""
    groups: dict[K, list[str]] = {}
    for address, port in sorted(set(endpoints)):
        groups.setdefault(key(address, port), []).append(address)
    return sorted(groups.items())


def endpoints_of(settings: Sequence[str]) -> Mapping[str, Endpoint]:
    """Parse `NAME=ADDRESS:PORT` settings into endpoints by component. Raises ValueError."""
    endpoints = {}
    for setting in settings:
        name, _, listen = setting.partition("=")
        address, _, port = listen.rpartition(":")
        if name not in PORTS or not address or not port.isdecimal():
            raise ValueError(
                f"--component-endpoints: Invalid value: {setting!r}: expected NAME=ADDRESS:PORT,"
                f" with one of these names: {', '.join(PORTS)}"
            )
        endpoints[name] = address, int(port)
    return endpoints
