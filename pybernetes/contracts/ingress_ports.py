"""The setting `--ingress`, which `pybernetes up` passes on to the proxy."""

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
    """Return the ports on 127.0.0.1 that a Service's annotations name."""
    pairs = re.findall(r"\b([0-9]{1,5})=([0-9]{1,5})\b", annotations.get(LOCALHOST_PORTS, ""))
    return {int(number): int(port) for number, port in pairs}


def parse(text: str) -> dict[int, int]:
    """Return the localhost ports chosen for 80 and 443; none if not given. Raises ValueError."""
    if text in ("auto", "off"):
        return {}
    match = re.fullmatch(r"([0-9]{1,5}),([0-9]{1,5})", text)
    ports = [int(each) for each in match.groups()] if match else []
    if len(set(ports)) != 2 or not all(0 < each <= PORT_MAX for each in ports):
        raise ValueError("must be auto, off, or an HTTP and an HTTPS port, such as 8080,8443")
    return {80: ports[0], 443: ports[1]}
