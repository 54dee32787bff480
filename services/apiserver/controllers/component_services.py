"""Services for the components that are not pods: cluster DNS, and kube-prometheus' targets.

They have no selector: the components' addresses come from the API server's settings.
"""

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from pybernetes.machinery.resource import Json

from ..core import dns_service
from ..core.service_endpoints import PORTS, Endpoint, subsets
from .bootstrap import Bootstrap
from .housekeeping import reconcile_on_wake

NAMESPACE: Final = "kube-system"
LABEL: Final = "app.kubernetes.io/name"
PORT_NAME: Final = "https-metrics"


async def publish(components: Mapping[str, Endpoint], bootstrap: Bootstrap) -> None:
    """Publish each component's (address, port) once, and then idle until cancelled.

    `reconcile_on_wake` is used only for its retries: it sets the event again after an error.
    """
    is_due = asyncio.Event()
    is_due.set()
    endpoints = {name: [endpoint] for name, endpoint in components.items()}
    await reconcile_on_wake(
        "component-services", is_due, partial(put_services, endpoints, bootstrap)
    )


async def put_services(components: Mapping[str, Sequence[Endpoint]], bootstrap: Bootstrap) -> None:
    """Create each component's Service and update its Endpoints; EndpointSlices mirror them."""
    for name, replicas in components.items():
        metadata = {"name": name, "labels": {LABEL: name}}
        _, target_port = replicas[0]
        ports: list[Json] = [{"name": PORT_NAME, "port": PORTS[name], "targetPort": target_port}]
        service = {"metadata": metadata, "spec": {"ports": ports}}
        await bootstrap.create("", "v1", "services", NAMESPACE, service)
        endpoints = {"metadata": metadata, "subsets": subsets(replicas, PORT_NAME)}
        await bootstrap.put("", "v1", "endpoints", NAMESPACE, endpoints)
    if "kube-proxy" in components:
        await _create_dns_service(bootstrap)


async def _create_dns_service(bootstrap: Bootstrap) -> None:
    """Create the Service of the proxies' DNS server, unless a user's Service has its name."""
    address = str(bootstrap.service_range.network_address + dns_service.ADDRESS_OFFSET)
    existing = bootstrap.find("", "v1", "services", NAMESPACE, dns_service.NAME)
    if existing is None:
        # If another Service already has the address, the DNS Service becomes headless.
        owner = bootstrap.find("networking.k8s.io", "v1", "ipaddresses", "", address)
        service = dns_service.service(address, is_allocated=owner is not None)
        await bootstrap.create("", "v1", "services", NAMESPACE, service)
    if existing is None or dns_service.is_built_in(existing):
        await bootstrap.create("", "v1", "endpoints", NAMESPACE, dns_service.endpoints(address))
