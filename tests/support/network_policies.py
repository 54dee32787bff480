"""Builds the inputs of the proxy's NetworkPolicy core, for tests and benchmarks."""

from ipaddress import IPv4Network
from typing import Any, Final

import msgspec

from pybernetes.api.networking_v1 import NetworkPolicySpec
from pybernetes.machinery.resource import Json
from pybernetes.services.proxy.core.policy.model import Key, Member, NamedPort
from pybernetes.services.proxy.core.policy.state import State, Update

PODS: Final = IPv4Network("10.244.0.0/16")
NODE = "10.244.0.1"
DNS = "10.96.0.10"


def state(**namespaces: dict[str, str]) -> State:
    """Return a state with one node, and namespaces with some labels besides their name."""
    result = State(PODS, DNS, lambda address: address in (NODE, "127.0.0.1"))
    labelled = [
        (("", name), {"kubernetes.io/metadata.name": name, **labels})
        for name, labels in {"default": {}, "kube-system": {}, **namespaces}.items()
    ]
    result.apply(Update(namespaces=labelled, nodes=[(("", "node"), (NODE,))]))
    return result


def pod(
    name: str, address: str, namespace: str = "default", *ports: NamedPort, **labels: str
) -> tuple[Key, Member]:
    """Return a pod with the label `app: NAME`."""
    return (namespace, name), Member(namespace, {"app": name, **labels}, address, ports, name)


def policy(
    name: str, pods: Json, namespace: str = "default", **rules: Any
) -> tuple[Key, NetworkPolicySpec]:
    """Return a policy for the pods that a selector matches, with `ingress`, `egress` or both."""
    tree = {"podSelector": pods, "policyTypes": [each.title() for each in rules], **rules}
    return (namespace, name), msgspec.convert(tree, NetworkPolicySpec)


def app(name: str) -> Json:
    """Return a selector that matches the pod created by `pod` with this name."""
    return {"matchLabels": {"app": name}}
