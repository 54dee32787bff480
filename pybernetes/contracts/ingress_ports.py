"""The localhost ports of Ingresses and Gateways: how they are chosen, and where they are recorded.

`pybernetes up` passes the setting `--ingress` on to the proxy. The proxy records the ports that it
uses in annotations of a Service, and in a file.
"""

import re
from collections.abc import Mapping
from typing import Final

from pybernetes.machinery.names import PORT_MAX

CONTROLLER_NAME: Final = "pybernetes-gateway"
"""The `service.kubernetes.io/service-proxy-name` label value of the built-in gateway's Services."""
URLS_FILE: Final = "urls.json"
"""In the proxy's data directory: the localhost URLs of the Ingress controller and each Gateway."""
SERVICE: Final = ("kube-system", "pybernetes-ingress")
"""The namespace and name of the Ingress controller's Service."""
LOCALHOST_PORTS: Final = "pybernetes.io/localhost-ports"
"""Annotation on Ingress and Gateway Services that maps each port to a localhost port:
`80=64080,443=64443`.
"""
LOCALHOST_HOSTS: Final = "pybernetes.io/localhost-hosts"
"""Annotation on the same Services: the comma-separated hosts under `.localhost` that they serve."""


def localhost_ports(annotations: Mapping[str, str]) -> dict[int, int]:
    """Return the port on 127.0.0.1 for each port of a Service, from its annotations."""
    pairs = re.findall(r"\b([0-9]{1,5})=([0-9]{1,5})\b", annotations.get(LOCALHOST_PORTS, ""))
    return {int(service_port): int(localhost_port) for service_port, localhost_port in pairs}


def parse(text: str) -> dict[int, int]:
    """Parse `--ingress` into the localhost ports for 80 and 443. Raises ValueError.

    The result is empty for "auto" and "off".
    """
    if text in ("auto", "off"):
        return {}
    match = re.fullmatch(r"([0-9]{1,5}),([0-9]{1,5})", text)
    ports = [int(port) for port in match.groups()] if match else []
    if len(set(ports)) != 2 or not all(0 < port <= PORT_MAX for port in ports):
        raise ValueError("must be auto, off, or an HTTP and an HTTPS port, such as 8080,8443")
    http_port, https_port = ports
    return {80: http_port, 443: https_port}
