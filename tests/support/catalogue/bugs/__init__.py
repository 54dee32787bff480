"""The entries of the catalogue, by topic. `manifests.py` explains the notation.

They follow the warnings in Kubernetes' documentation, such as the pages "Debug Services" and
"Images", and published accounts of outages and failed rollouts.

Probes and hooks have long timeouts and delays here, so that a twin also passes on a busy machine.
"""

from ..entry import Entry
from . import dns, images, permissions, probes, resources, services, shutdown, storage

TOPICS = {
    module.__name__.rpartition(".")[2]: [
        value for value in vars(module).values() if isinstance(value, Entry)
    ]
    for module in (probes, shutdown, services, dns, resources, storage, images, permissions)
}
