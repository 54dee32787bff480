"""Services through which kube-prometheus finds the components that are not pods.

They have no selector: where a component listens is what our settings say.
"""

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Final

from pybernetes.machinery.resource import Json

from .bootstrap import Bootstrap
from .core.components import PORTS, Endpoint
from .housekeeping import reconcile_on_wake

NAMESPACE: Final = "kube-system"
LABEL: Final = "app.kubernetes.io/name"
PORT_NAME: Final = "https-metrics"


async def publish(components: Mapping[str, Endpoint], bootstrap: Bootstrap) -> None:
    """Tell where components listen, as soon as the store takes it."""
    is_due = asyncio.Event()
    is_due.set()
    await reconcile_on_wake("component-services", is_due, partial(_publish, components, bootstrap))


async def _publish(components: Mapping[str, Endpoint], bootstrap: Bootstrap) -> None:
    """Make the Service of each, and bring its endpoint up to date; slices mirror it."""
    for name, (address, port) in components.items():
        metadata = {"name": name, "labels": {LABEL: name}}
        ports: list[Json] = [{"name": PORT_NAME, "port": PORTS[name], "targetPort": port}]
        service = {"metadata": metadata, "spec": {"ports": ports}}
        await bootstrap.create("", "v1", "services", NAMESPACE, service)
        subset = {"addresses": [{"ip": address}], "ports": [{"name": PORT_NAME, "port": port}]}
        endpoints = {"metadata": metadata, "subsets": [subset]}
        await bootstrap.put("", "v1", "endpoints", NAMESPACE, endpoints)
