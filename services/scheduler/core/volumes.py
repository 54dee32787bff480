"""The scheduler's view of PVCs, PVs and StorageClasses, and the plan to bind a pod's PVCs.

Assumed bindings count immediately for the next pod: an assumed PV is not free, and a PVC that is
being provisioned for one node is unavailable on others.

Source: kube-scheduler plugins/volumebinding/binder.go.
"""

from collections.abc import Iterable, Iterator, Mapping

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.machinery import volumes
from pybernetes.machinery.dataclass import dataclass

from .framework import NodeInfo
from .selectors import matches

NO_MATCH = "node(s) didn't find available persistent volumes to bind"
NODE_CONFLICT = "node(s) didn't match PersistentVolume's node affinity"
NO_VOLUME = "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)"
READ_WRITE_ONCE_POD = "ReadWriteOncePod"


@dataclass(frozen=True, slots=True)
class Plan:
    """What must be written before a pod can run on a node."""

    node: str
    bindings: tuple[tuple[PersistentVolume, PersistentVolumeClaim], ...] = ()
    """Existing PVs, each with the PVC to bind it to."""
    provisions: tuple[PersistentVolumeClaim, ...] = ()
    """The PVCs to provision on the node."""

    def __bool__(self) -> bool:
        return bool(self.bindings or self.provisions)


class Volumes:
    """All PVCs, PVs and StorageClasses, updated by watch events."""

    def __init__(self) -> None:
        self.claims: dict[str, PersistentVolumeClaim] = {}
        """By namespace/name."""
        self.volumes: dict[str, PersistentVolume] = {}
        self.classes: dict[str, StorageClass] = {}
        self._free: dict[str, dict[str, PersistentVolume]] = {}  # by StorageClass, then name
        self._reserved: dict[str, dict[str, PersistentVolume]] = {}  # by PVC, then name
        self._assumed_claims: dict[str, str] = {}  # PV to PVC
        self._assumed_volumes: dict[str, str] = {}  # PVC to PV
        self._selected: dict[str, str] = {}  # PVC to node

    def set_claim(self, claim: PersistentVolumeClaim) -> None:
        """Add or update a PVC."""
        self.claims[key_of(claim)] = claim

    def remove_claim(self, claim: PersistentVolumeClaim) -> None:
        self.claims.pop(key_of(claim), None)

    def set_volume(self, volume: PersistentVolume) -> None:
        """Add or update a PV."""
        name = volume.metadata.name
        if (old := self.volumes.get(name)) is not None:
            self.remove_volume(old)
        self.volumes[name] = volume
        index, key = self._index_of(volume)
        index.setdefault(key, {})[name] = volume

    def remove_volume(self, volume: PersistentVolume) -> None:
        old = self.volumes.pop(volume.metadata.name, None)
        if old is not None:
            index, key = self._index_of(old)
            index[key].pop(old.metadata.name)
            if not index[key]:
                del index[key]

    def claims_error(self, pod: Pod) -> str:
        """Return why a pod's PVCs make it unschedulable on every node; empty if they do not."""
        for name, is_ephemeral in _names(pod):
            claim = self.claims.get(f"{pod.metadata.namespace}/{name}")
            if claim is None:
                if is_ephemeral:
                    return (
                        "waiting for ephemeral volume controller to create the"
                        f' persistentvolumeclaim "{name}"'
                    )
                return f'persistentvolumeclaim "{name}" not found'
            if claim.status.phase == "Lost":
                volume = claim.spec.volume_name
                text = f'persistentvolumeclaim "{name}" bound to non-existent persistentvolume'
                return f'{text} "{volume}"'
            if claim.metadata.deletion_timestamp is not None:
                return f'persistentvolumeclaim "{name}" is being deleted'
            if is_ephemeral and not _is_owned(claim, pod):
                meta = pod.metadata
                text = f"PVC {claim.metadata.namespace}/{name} was not created for pod"
                return f"{text} {meta.namespace}/{meta.name} (pod is not owner)"
        if any(not self._is_delayed(claim) for claim in self._unbound(pod)):
            return "pod has unbound immediate PersistentVolumeClaims"
        return ""

    def plan(self, pod: Pod, node: NodeInfo) -> Plan | str:
        """Return the plan to bind a pod's PVCs on a node, or the reason why there is none."""
        for claim in self._claims(pod):
            if volumes.is_bound(claim):
                volume = self.volumes.get(claim.spec.volume_name)
                if volume is None:
                    return NO_VOLUME
                if not matches_node_affinity(volume, node):
                    return NODE_CONFLICT
        bindings: dict[str, tuple[PersistentVolume, PersistentVolumeClaim]] = {}
        provisions = []
        for claim in sorted(self._unbound(pod), key=volumes.requested):
            prebound, selected = self._prebound(claim), self._node_of(claim)
            if prebound is not None and not matches_node_affinity(prebound, node):
                return NO_MATCH
            if prebound is None and selected not in ("", node.name):
                return NO_MATCH
            found = prebound or (None if selected else self._match(claim, node, bindings))
            if found is not None:
                bindings[found.metadata.name] = found, claim
            elif self._can_provision(claim, node):
                provisions.append(claim)
            else:
                return NO_MATCH
        return Plan(node.name, tuple(bindings.values()), tuple(provisions))

    def bound(self, pod: Pod) -> Iterator[PersistentVolume | None]:
        """Yield the PVs of a pod's bound PVCs; None for a PV that does not exist."""
        for claim in self._claims(pod):
            if volumes.is_bound(claim):
                yield self.volumes.get(claim.spec.volume_name)

    def has_unbound(self, pod: Pod) -> bool:
        """Whether a pod has unbound PVCs."""
        return any(True for _ in self._unbound(pod))

    def assume(self, plan: Plan) -> None:
        """Assume a plan's bindings and provisions."""
        for volume, claim in plan.bindings:
            self._assumed_claims[volume.metadata.name] = key_of(claim)
            self._assumed_volumes[key_of(claim)] = volume.metadata.name
        for claim in plan.provisions:
            self._selected[key_of(claim)] = plan.node

    def forget(self, plan: Plan) -> None:
        """Drop a plan's assumptions, after it succeeded or failed."""
        for volume, claim in plan.bindings:
            self._assumed_claims.pop(volume.metadata.name, None)
            self._assumed_volumes.pop(key_of(claim), None)
        for claim in plan.provisions:
            self._selected.pop(key_of(claim), None)

    def outcome(self, plan: Plan, written: Mapping[str, int]) -> str | None:
        """Return "" if a plan has completed, the error if it failed, or None while pending.

        `written` holds the resourceVersions of the scheduler's writes by name; older cached objects
        are ignored.
        """
        for volume, claim in plan.bindings:
            name = volume.metadata.name
            found = self.volumes.get(name)
            if found is None:
                return f'persistentvolume "{name}" not found'
            if int(found.metadata.resource_version) < written.get(name, 0):
                return None
            if not volumes.is_for(found, claim):
                return f'ClaimRef got reset for pv "{name}"'
        for claim in (*(claim for _, claim in plan.bindings), *plan.provisions):
            name, current = claim.metadata.name, self.claims.get(key_of(claim))
            if current is None or current.metadata.uid != claim.metadata.uid:
                return f'persistentvolumeclaim "{name}" not found'
            if int(current.metadata.resource_version) < written.get(key_of(claim), 0):
                return None
            if volumes.is_bound(current):
                continue
            selected = current.metadata.annotations.get(volumes.SELECTED_NODE)
            if claim in plan.provisions and selected != plan.node:
                return f'provisioning failed for PVC "{name}"'
            return None
        return ""

    def exclusive_claims(self, pod: Pod) -> Iterator[str]:
        """Yield a pod's ReadWriteOncePod PVCs."""
        for claim in self._claims(pod):
            if READ_WRITE_ONCE_POD in claim.spec.access_modes:
                yield key_of(claim)

    def volumes_of(self, pod: Pod) -> Iterator[PersistentVolume]:
        """Yield the PVs that a pod's PVCs already name."""
        for claim in self._claims(pod):
            if (found := self.volumes.get(claim.spec.volume_name)) is not None:
                yield found

    def drivers_of(self, pod: Pod) -> dict[str, str]:
        """Return the driver of each existing or future volume of a pod's PVCs, by volume.

        A volume counts once, however many pods share it.
        """
        drivers: dict[str, str] = {}
        for claim in self._claims(pod):
            if claim.spec.volume_name:
                drivers |= self.drivers_by_name((claim.spec.volume_name,))
            elif (storage_class := self.classes.get(volumes.class_of(claim))) is not None:
                drivers[key_of(claim)] = storage_class.provisioner
        return drivers

    def drivers_by_name(self, names: Iterable[str]) -> dict[str, str]:
        """Return the CSI driver of each named PV that has one."""
        found = (self.volumes.get(name) for name in names)
        return {
            volume.metadata.name: volume.spec.csi.driver
            for volume in found
            if volume is not None and volume.spec.csi is not None
        }

    def _claims(self, pod: Pod) -> Iterator[PersistentVolumeClaim]:
        for name, _ in _names(pod):
            if (claim := self.claims.get(f"{pod.metadata.namespace}/{name}")) is not None:
                yield claim

    def _unbound(self, pod: Pod) -> Iterator[PersistentVolumeClaim]:
        return (claim for claim in self._claims(pod) if not volumes.is_bound(claim))

    def _is_delayed(self, claim: PersistentVolumeClaim) -> bool:
        """Whether an unbound PVC has the binding mode WaitForFirstConsumer."""
        found = self.classes.get(volumes.class_of(claim))
        is_delayed = (
            found is not None and found.volume_binding_mode == volumes.WAIT_FOR_FIRST_CONSUMER
        )
        return is_delayed and not claim.spec.volume_name

    def _node_of(self, claim: PersistentVolumeClaim) -> str:
        """Return a PVC's selected node, which may have been chosen for another pod."""
        annotations: Mapping[str, str] = claim.metadata.annotations
        return self._selected.get(key_of(claim)) or annotations.get(volumes.SELECTED_NODE, "")

    def _prebound(self, claim: PersistentVolumeClaim) -> PersistentVolume | None:
        """Return the PV that is assumed for, or pre-bound to, a PVC."""
        key = key_of(claim)
        if (assumed := self.volumes.get(self._assumed_volumes.get(key, ""))) is not None:
            return assumed
        return volumes.best_match(claim, self._reserved.get(key, {}).values(), only_reserved=True)

    def _match(
        self, claim: PersistentVolumeClaim, node: NodeInfo, chosen: Mapping[str, object]
    ) -> PersistentVolume | None:
        """Return the best available PV; `chosen` are taken by the pod's other PVCs."""
        free = self._free.get(volumes.class_of(claim), {})
        available = [
            free[name] for name in free if name not in chosen and name not in self._assumed_claims
        ]
        return volumes.best_match(
            claim, available, is_reachable=lambda volume: matches_node_affinity(volume, node)
        )

    def _can_provision(self, claim: PersistentVolumeClaim, node: NodeInfo) -> bool:
        found = self.classes.get(volumes.class_of(claim))
        return (
            found is not None
            and found.provisioner != volumes.NO_PROVISIONER
            and volumes.is_allowed(found.allowed_topologies, node.labels)
        )

    def _index_of(
        self, volume: PersistentVolume
    ) -> tuple[dict[str, dict[str, PersistentVolume]], str]:
        """Return a PV's index and key: unbound PVs by StorageClass, the others by PVC."""
        ref = volume.spec.claim_ref
        if ref is None:
            return self._free, volumes.class_of(volume)
        return self._reserved, f"{ref.namespace}/{ref.name}"


def matches_node_affinity(volume: PersistentVolume, node: NodeInfo) -> bool:
    """Whether a node matches a PV's node affinity."""
    affinity = volume.spec.node_affinity
    if affinity is None or affinity.required is None:
        return True
    return any(matches(term, node) for term in affinity.required.node_selector_terms)


def key_of(claim: PersistentVolumeClaim) -> str:
    return f"{claim.metadata.namespace}/{claim.metadata.name}"


def _names(pod: Pod) -> Iterator[tuple[str, bool]]:
    """Yield the name of each of a pod's PVCs, and whether it is ephemeral."""
    for volume in pod.spec.volumes:
        if name := volumes.claim_name(pod, volume):
            yield name, volume.ephemeral is not None


def _is_owned(claim: PersistentVolumeClaim, pod: Pod) -> bool:
    owners = claim.metadata.owner_references
    return any(each.controller and each.uid == pod.metadata.uid for each in owners)
