"""Node registration: the Node object at first, and the fields maintained afterwards. Pure.

Source: kubelet, cmd/kubelet/app/options (ValidateKubeletFlags), pkg/kubelet/kubelet_node_status.go,
pkg/util/taints.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from pybernetes.api.core_v1 import Node
from pybernetes.contracts import node_agents
from pybernetes.formats.platforms import go_architecture
from pybernetes.machinery import names, well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import node_labels

EFFECTS: Final = ("NoSchedule", "PreferNoSchedule", "NoExecute")
UNINITIALIZED: Final = "node.cloudprovider.kubernetes.io/uninitialized"
PROVIDED_NODE_IP: Final = "alpha.kubernetes.io/provided-node-ip"
CLOUD_ANNOTATIONS: Final = (node_agents.NODE_IP, node_agents.MACHINE_IP, node_agents.ADDRESS)
"""The annotations in which a `CloudNode` publishes its addresses for our own components."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CloudNode:
    """The addresses of a node whose `status.addresses` belong to a cloud controller manager."""

    node_ip: str
    machine_ip: str
    """The machine's IP address; empty in a single-machine cluster."""
    port: int
    """The port on which the node agent listens."""

    def annotations(self) -> dict[str, str]:
        """Return the addresses for the proxies, the API server and the cloud controller manager."""
        values = {
            node_agents.NODE_IP: self.node_ip,
            node_agents.MACHINE_IP: self.machine_ip,
            node_agents.ADDRESS: f"{self.node_ip}:{self.port}",
            PROVIDED_NODE_IP: self.machine_ip,
        }
        return {key: value for key, value in values.items() if value}


@dataclass(frozen=True, slots=True, kw_only=True)
class Registration:
    """The fields that a node registers with."""

    name: str
    architecture: str
    pod_cidr: str
    provider_id: str = ""
    labels: Mapping[str, str]
    """The labels from --node-labels. After registration, only the well-known ones are restored."""
    taints: tuple[Json, ...] = ()
    """The taints from --register-with-taints, applied only at registration."""
    annotations: Mapping[str, str]
    cloud: CloudNode | None = None
    """The cloud node addresses; set only with --cloud-provider=external."""

    def tree(self) -> Json:
        """Return the Node to create.

        Kubernetes: `initialNode`.
        """
        spec: Json = {"podCIDR": self.pod_cidr, "podCIDRs": [self.pod_cidr]}
        if self.provider_id:
            spec["providerID"] = self.provider_id
        if self.taints:
            spec["taints"] = list(self.taints)
        tree: Json = {
            "metadata": {
                "name": self.name,
                "labels": {**self._default_labels(), **self.labels},
                "annotations": dict(self.annotations),
            },
            "spec": spec,
        }
        if self.cloud is not None:
            tree["metadata"]["annotations"] |= self.cloud.annotations()
            tree["spec"]["taints"] = [
                *(taint for taint in self.taints if taint["key"] != UNINITIALIZED),
                {"key": UNINITIALIZED, "value": "true", "effect": "NoSchedule"},
            ]
            addresses = [
                {"type": "InternalIP", "address": self.cloud.machine_ip or self.cloud.node_ip},
                {"type": "Hostname", "address": self.name},
            ]
            # the agent writes these addresses only at registration
            tree["status"] = {"addresses": addresses}
        return tree

    def repair_patch(self, node: Node, changing_annotations: Mapping[str, str | None]) -> Json:
        """Return a patch that restores the fields that the agent maintains; empty if none differ.

        A value of None in `changing_annotations` removes that annotation.
        """
        well_known_labels = {
            key: value for key, value in self.labels.items() if key in node_labels.OWN
        }
        # None removes an annotation. Only a node with a cloud provider replaces None by a value.
        cloud_annotations: dict[str, str | None] = dict.fromkeys(CLOUD_ANNOTATIONS)
        if self.cloud:
            cloud_annotations.update(self.cloud.annotations())
        desired_labels = {**self._default_labels(), **well_known_labels}
        desired_annotations = {**self.annotations, **cloud_annotations, **changing_annotations}

        metadata = {}
        if changes := _differences(desired_labels, node.metadata.labels):
            metadata["labels"] = changes
        if changes := _differences(desired_annotations, node.metadata.annotations):
            metadata["annotations"] = changes
        patch: Json = {"metadata": metadata} if metadata else {}
        if self.provider_id and not node.spec.provider_id:
            patch["spec"] = {"providerID": self.provider_id}
        return patch

    def _default_labels(self) -> dict[str, str]:
        arch = go_architecture(self.architecture)
        return {
            well_known.BETA_ARCH: arch,
            well_known.BETA_OS: "linux",
            well_known.ARCH: arch,
            well_known.HOSTNAME: self.name,
            well_known.OS: "linux",
        }


def _differences(desired: Mapping[str, str | None], current: Mapping[str, str]) -> Json:
    """Return the entries of `desired` that `current` does not have with the same value."""
    return {key: value for key, value in desired.items() if current.get(key) != value}


def labels(values: Iterable[str]) -> dict[str, str]:
    """Parse `key=value` pairs. Raises ValueError for labels that a node may not set."""
    parsed = {}
    for pair in values:
        key, _, value = pair.partition("=")
        if not node_labels.is_settable_by_node(key):
            domains = ", ".join(node_labels.OWN_DOMAINS)
            allowed = ", ".join(node_labels.OWN)
            raise ValueError(
                f"--node-labels: Invalid value: {key!r}: labels in the domain of kubernetes.io must"
                f" begin with one of {domains}, or be one of {allowed}"
            )
        if errors := (*names.qualified_name_errors(key), *names.label_value_errors(value)):
            raise ValueError(f"--node-labels: Invalid value: {pair!r}: {'; '.join(errors)}")
        parsed[key] = value
    return parsed


def taints(values: Iterable[str], setting: str = "--register-with-taints") -> tuple[Json, ...]:
    """Parse taints of the form `key=value:effect` or `key:effect`. Raises ValueError."""
    parsed: dict[tuple[str, str], Json] = {}
    for text in values:
        pair, _, effect = text.partition(":")
        key, _, value = pair.partition("=")
        errors = [*names.qualified_name_errors(key), *names.label_value_errors(value)]
        if effect not in EFFECTS:
            errors.append(f"the effect must be one of {', '.join(EFFECTS)}")
        if (key, effect) in parsed:
            errors.append("duplicate taint key and effect")
        if errors:
            message = "; ".join(errors)
            raise ValueError(f"{setting}: Invalid value: {text!r}: {message}")
        parsed[key, effect] = {"key": key, "effect": effect}
        if value:
            parsed[key, effect]["value"] = value
    return tuple(parsed.values())
