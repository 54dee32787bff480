"""The Services and EndpointSlices of the steps, as JSON."""

from collections.abc import Mapping, Sequence

from pybernetes.primitives.dataclass import dataclass
from tests.support.machines.api import NAMESPACE
from tests.support.machines.kubernetes_machine import NODE

from .api import Json
from .pods import LABEL, port_name
from .steps import Endpoint, Protocol, Service

SERVICE_NAME_LABEL = "kubernetes.io/service-name"
TARGET_PORT = 7000
NO_CLIENT = "192.0.2.200/32"


@dataclass(frozen=True, slots=True)
class Identity:
    """What a history's Service shares with no other."""

    name: str
    node_port: int = 0
    external_ip: str = ""
    load_balancer_ip: str = ""
    """For the reference, which has no controller that assigns one."""

    @property
    def alias(self) -> str:
        """The name of the ExternalName Service."""
        return f"{self.name}-alias"


def full_name(name: str) -> str:
    return f"{name}.{NAMESPACE}.svc.cluster.local"


def service(step: Service, identity: Identity, protocol: Protocol) -> Json:
    port: Json = {"port": step.port, "protocol": protocol, "targetPort": TARGET_PORT}
    spec: Json = {
        "type": step.type,
        "ports": [port],
        "publishNotReadyAddresses": step.publishes_unready,
        "internalTrafficPolicy": step.internal_policy,
    }
    if step.has_named_target:
        port["targetPort"] = port_name(protocol)
    if step.is_headless:
        spec["clusterIP"] = "None"
    if step.has_selector:
        spec["selector"] = {LABEL: identity.name}
    if step.has_external_ip:
        spec["externalIPs"] = [identity.external_ip]
    if step.type != "ClusterIP":
        port["nodePort"] = identity.node_port
    if step.type != "ClusterIP" or step.has_external_ip:
        spec["externalTrafficPolicy"] = step.external_policy
    if step.affinity_s:
        spec["sessionAffinity"] = "ClientIP"
        spec["sessionAffinityConfig"] = {"clientIP": {"timeoutSeconds": step.affinity_s}}
    if not step.admits_clients:
        spec["loadBalancerSourceRanges"] = [NO_CLIENT]
    return _service(identity.name, spec)


def alias(identity: Identity) -> Json:
    spec = {"type": "ExternalName", "externalName": full_name(identity.name)}
    return _service(identity.alias, spec)


def _service(name: str, spec: Json) -> Json:
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def endpoint_slice(
    name: str,
    endpoints: Sequence[Endpoint],
    ips: Mapping[str, str],
    protocol: Protocol,
    port: int = TARGET_PORT,
) -> Json:
    """Return the slice of the Service with this name; `ips` has the address of each target."""
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": name, "labels": {SERVICE_NAME_LABEL: name}},
        "addressType": "IPv4",
        "ports": [{"name": "", "port": port, "protocol": protocol}],
        "endpoints": [
            {
                "addresses": [ips[endpoint.target]],
                "nodeName": NODE if endpoint.is_local else "another-node",
                "conditions": conditions(endpoint.is_serving, endpoint.is_terminating),
            }
            for endpoint in endpoints
        ],
    }


def conditions(is_serving: bool, is_terminating: bool, publishes_unready: bool = False) -> Json:
    return {
        "ready": publishes_unready or (is_serving and not is_terminating),
        "serving": is_serving,
        "terminating": is_terminating,
    }
