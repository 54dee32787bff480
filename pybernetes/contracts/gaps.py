"""The gaps of a node, for which the cluster refuses an object instead of ignoring a part of it.

A *gap* is something that Kubernetes enforces and a node cannot, because of its host or a setting.
Each node agent finds its gaps, and publishes them in its Node's annotations. `rules/gap_fields.py`
says which gaps an object relies on. The API server refuses such an object, and the node refuses
what reaches it all the same. The user can *accept* a gap, which then refuses nothing.
"""

import json
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Final, NamedTuple, Self

ANNOTATION: Final = "pybernetes.io/gaps"
"""Node annotation: a JSON object with the reason for each gap. A fake node has no gap."""
ACCEPTED_ANNOTATION: Final = "pybernetes.io/accepted-gaps"
"""Node annotation: the names of the accepted gaps, separated by commas."""
WAITING_REASON: Final = "HostGap"
"""The reason with which a container waits if its node has refused it."""


class Gap(StrEnum):
    """The name of a gap, as `--accept-gap` takes it."""

    NETWORK_POLICY = "network-policy"
    USER_IDS = "user-ids"
    CAPABILITIES = "capabilities"
    IMAGE_VOLUMES = "image-volumes"
    EPHEMERAL_STORAGE = "ephemeral-storage"
    PROCESS_NAMESPACE = "process-namespace"
    POD_MEMORY_LIMIT = "pod-memory-limit"
    SCTP = "sctp"
    IPV6 = "ipv6"


EFFECTS: Final[Mapping[Gap, str]] = {
    Gap.NETWORK_POLICY: "NetworkPolicies are not enforced",
    Gap.USER_IDS: "a container's user owns every file",
    Gap.CAPABILITIES: "a container cannot mount, or change its network",
    Gap.IMAGE_VOLUMES: "an image's VOLUME below a mount keeps its files",
    Gap.EPHEMERAL_STORAGE: "a container's writes do not count toward its ephemeral-storage limit",
    Gap.PROCESS_NAMESPACE: "the containers of a pod do not see each other's processes",
    Gap.POD_MEMORY_LIMIT: "a pod's memory limit does not apply to the total of its containers",
    Gap.SCTP: "an SCTP port gets no traffic",
    Gap.IPV6: "an IPv6 Service gets no traffic",
}
"""What differs from Kubernetes on a node with each gap."""


class Reliance(NamedTuple):
    """A part of an object that would get another result than on Kubernetes, given a gap."""

    gap: Gap
    subject: str
    """The part, such as the path of a field."""


class NodeGaps(NamedTuple):
    """The gaps of one node."""

    reasons: Mapping[str, str] = {}
    """Why the node has each gap, as "CAUSE. Fix: FIX"."""
    accepted: tuple[str, ...] = ()

    @classmethod
    def from_annotations(cls, annotations: Mapping[str, str]) -> Self:
        """Return the gaps that a Node shows. Its agent repairs an annotation that is damaged."""
        try:
            reasons = json.loads(annotations.get(ANNOTATION, "{}"))
        except ValueError, RecursionError:
            reasons = {}
        accepted = split(annotations.get(ACCEPTED_ANNOTATION, ""))
        return cls(reasons if isinstance(reasons, dict) else {}, accepted)

    def annotations(self) -> dict[str, str | None]:
        """Return the annotations of the Node; None removes one."""
        return {
            ANNOTATION: json.dumps(self.reasons, sort_keys=True) if self.reasons else None,
            ACCEPTED_ANNOTATION: ",".join(self.accepted) or None,
        }

    def refusal(self, reliances: Iterable[Reliance], node_name: str) -> str:
        """Return the message for the first reliance that the node refuses; empty if none."""
        for gap, subject in reliances:
            if gap not in self.reasons or gap in self.accepted:
                continue
            names = ",".join([*self.accepted, gap])  # the flag replaces the remembered list
            return (
                f"{subject} needs what node {node_name} lacks: {EFFECTS[gap]}, because"
                f" {self.reasons[gap]}\n"
                f"To run it all the same, start the cluster with --accept-gap {names}"
                f" (pytest: --pyb-accept-gap {names}; kind: PYBERNETES_KIND_ACCEPT_GAPS={names})"
            )
        return ""


def split(text: str) -> tuple[str, ...]:
    """Return the names in a comma-separated list."""
    return tuple(filter(None, map(str.strip, text.split(","))))


def require_known(names: Iterable[str]) -> None:
    """Raise ValueError if a name is not that of a gap."""
    for name in names:
        if name not in Gap:
            raise ValueError(f'there is no gap "{name}"; the gaps are {", ".join(Gap)}')
