"""The Warning events about an application's faults that Kubernetes would expose.

With `--no-strict`, a cluster *forgives* a few faults: it hides a failure that Kubernetes would let
happen. Other faults fail here as they do there. For both, an event names the cause and a fix.
`why`, the console and the pytest plugin find these events by their reason.
"""

import re
from typing import Final

FORGIVEN: Final = "FailureForgiven"
"""The reason of an event about a failure that `--no-strict` has hidden."""
CONNECTIONS_FAILED: Final = "ConnectionsFailed"
"""The reason of an event about connections to a Service that have failed, as on Kubernetes."""
REASONS: Final = (FORGIVEN, CONNECTIONS_FAILED)

_BLAME: Final = re.compile(r" to Service \S+ [^:]*: (?:pod|endpoint) (?P<name>\S+) ")


def blamed_backend(message: str) -> str:
    """Return the pod's name, or else the IP, that the proxy's event blames; "" for other events."""
    match = _BLAME.search(message)
    return match["name"] if match else ""
