"""The setting `--ingress`, which `pybernetes up` passes on to the proxy."""

import re
from typing import Final

from .names import PORT_MAX

CONTROLLER_NAME: Final = "pybernetes-gateway"
"""The `service.kubernetes.io/service-proxy-name` label value of the built-in gateway's Services."""
URLS_FILE: Final = "urls.json"
"""In the proxy's data directory: the localhost URLs of the Ingress controller and each Gateway."""
LOCALHOST_PORTS: Final = "pybernetes.io/localhost-ports"
"""Annotation on Ingress and Gateway Services that maps each port to a localhost port:
`80=64080,443=64443`.
"""


def parse(text: str) -> dict[int, int]:
    """Return the localhost ports chosen for 80 and 443; none if not given. Raises ValueError."""
    if text in ("auto", "off"):
        return {}
    match = re.fullmatch(r"([0-9]{1,5}),([0-9]{1,5})", text)
    ports = [int(each) for each in match.groups()] if match else []
    if len(set(ports)) != 2 or not all(0 < each <= PORT_MAX for each in ports):
        raise ValueError("must be auto, off, or an HTTP and an HTTPS port, such as 8080,8443")
    return {80: ports[0], 443: ports[1]}
