"""The LoopbackEndpoints admission plugin: rejects endpoints on the host's loopback interface.

Source: Kubernetes pkg/apis/core/validation (ValidateEndpointIP). Differs: this is an admission
plugin, because the cluster's own components and simulated pods do have loopback addresses.
"""

from collections.abc import Iterator
from ipaddress import IPv4Network
from typing import Final

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rules.service_accounts import user_of

from ..auth.authn import UNSECURED
from ..core import trees
from ..core.rules import ips
from ..writing.admission_chain import Attributes

_RESOURCES: Final = {("", "endpoints"), ("discovery.k8s.io", "endpointslices")}
_UNRESTRICTED: Final = {UNSECURED.name, user_of("kube-system", "endpointslicemirroring-controller")}
"""The exempt users.

UNSECURED is the user on a listener without TLS, which only tests use. The mirroring controller
copies Endpoints that were already admitted.
"""
_POD_CONTROLLERS: Final = {
    user_of("kube-system", name) for name in ("endpoint-controller", "endpointslice-controller")
}
"""These copy the IPs of pods, and so may write loopback addresses outside the host's range."""
_HOST: Final = IPv4Network("127.0.0.0/24")
"""The range in which the host's own servers listen.

No pod has such an address, whatever its status claims.
"""


class LoopbackEndpoints:
    """Refuses new loopback addresses. An object keeps those that it already has."""

    name = "LoopbackEndpoints"

    def __init__(self, *, is_rootless: bool = False) -> None:
        self._is_rootless = is_rootless

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Match creates and updates of Endpoints and EndpointSlices."""
        return verb in ("create", "update") and (resource.group, resource.plural) in _RESOURCES

    async def validate(self, attributes: Attributes) -> None:
        """Raise Invalid for a loopback address that the object did not have before."""
        user = attributes.user
        if user is None or user.name in _UNRESTRICTED:
            return
        is_pod_controller = user.name in _POD_CONTROLLERS
        if self._is_rootless and is_pod_controller:
            return
        # In a rootless cluster, anyone may list pods and nodes, whose addresses are in 127/8.
        allows_cluster_addresses = is_pod_controller or self._is_rootless
        loopback_addresses = [
            (path, address)
            for path, address in _addresses(attributes.new)
            if ips.is_loopback(address)
            and (not allows_cluster_addresses or ips.parse(address) in _HOST)
        ]
        if not loopback_addresses:
            return
        old_addresses = {address for _, address in _addresses(attributes.old)}
        causes = [
            cause
            for path, address in loopback_addresses
            if address not in old_addresses
            for cause in ips.reachable(path, address)
        ]
        if causes:
            raise errors.invalid(attributes.resource, attributes.shown_name, causes)

    def cache_key(self, attributes: Attributes) -> str:
        """Return what a cached result depends on besides the object: the user's name."""
        return attributes.user.name if attributes.user else ""


def _addresses(tree: Json | None) -> Iterator[tuple[str, str]]:
    """Yield the field path and the value of every address."""
    for path, endpoint in trees.indexed(tree or {}, "endpoints"):
        for index, address in enumerate(trees.list_at(endpoint, "addresses")):
            yield f"{path}.addresses[{index}]", address
    for path, subset in trees.indexed(tree or {}, "subsets"):
        for field in ("addresses", "notReadyAddresses"):
            for address_path, address in trees.indexed(subset, field, f"{path}."):
                yield f"{address_path}.ip", trees.text_at(address, "ip")
