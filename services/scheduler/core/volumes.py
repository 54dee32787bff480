"""The scheduler's view of PVCs, PVs and StorageClasses, and the plan to bind a pod's PVCs.

A binding is "assumed" when the scheduler has chosen it, but has not seen it complete. It already
counts for the next pod: an assumed PV is not free, and a PVC that is being provisioned for one node
is unavailable on others.

Source: kube-scheduler plugins/volumebinding/binder.go.
"""

from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from functools import partial

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.machinery import well_known
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import volumes as volume_rules

from .framework import NodeInfo
from .selectors import matches
from .storage_capacity import StorageCapacity

NO_MATCH = "node(s) didn't find available persistent volumes to bind"
NODE_CONFLICT = "node(s) didn't match PersistentVolume's node affinity"
NO_VOLUME = "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)"
NO_SPACE = "node(s) did not have enough free storage"
READ_WRITE_ONCE_POD = "ReadWriteOncePod"

# A plan's outcome is one of these two values, or else an error message.
_COMPLETED = ""
_PENDING: None = None


@dataclass(frozen=True, slots=True)
class Plan:
    """What must be written before a pod can run on a node."""

    node: str
    bindings: tuple[tuple[PersistentVolume, PersistentVolumeClaim], ...] = ()
    """Existing PVs, each with the PVC to bind it to."""
    provisions: tuple[PersistentVolumeClaim, ...] = ()
    """The PVCs to provision on the node."""

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to bind or provision."""
        return not (self.bindings or self.provisions)

    def __bool__(self) -> bool:
        return not self.is_empty

    @property
    def claims(self) -> tuple[PersistentVolumeClaim, ...]:
        """All PVCs that the plan binds or provisions."""
        return (*(pvc for _, pvc in self.bindings), *self.provisions)


class Volumes:
    """All PVCs, PVs and StorageClasses, updated by watch events."""

    def __init__(self) -> None:
        self.claims: dict[str, PersistentVolumeClaim] = {}
        """PVCs by namespace/name."""
        self.volumes: dict[str, PersistentVolume] = {}
        self.classes: dict[str, StorageClass] = {}
        self.capacity = StorageCapacity()
        self._free_pvs: dict[str, dict[str, PersistentVolume]] = {}
        """The PVs without a `claimRef`, by StorageClass and then by PV name."""
        self._prebound_pvs: dict[str, dict[str, PersistentVolume]] = {}
        """The PVs with a `claimRef`, by that PVC's namespace/name and then by PV name."""
        self._assumed_pvc_by_pv: dict[str, str] = {}
        self._assumed_pv_by_pvc: dict[str, str] = {}
        self._assumed_node_by_pvc: dict[str, str] = {}

    def set_claim(self, pvc: PersistentVolumeClaim) -> None:
        """Add or update a PVC."""
        self.claims[key_of(pvc)] = pvc

    def remove_claim(self, pvc: PersistentVolumeClaim) -> None:
        self.claims.pop(key_of(pvc), None)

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
        """Return why a pod's PVCs make it unschedulable on every node; empty if they do not.

        Kubernetes: `podHasPVCs`, `GetPodVolumeClaims`.
        """
        for name, is_ephemeral in _pvc_references(pod):
            pvc = self.claims.get(f"{pod.metadata.namespace}/{name}")
            if pvc is None:
                if is_ephemeral:
                    return (
                        "waiting for ephemeral volume controller to create the"
                        f' persistentvolumeclaim "{name}"'
                    )
                return f'persistentvolumeclaim "{name}" not found'
            if pvc.status.phase == "Lost":
                volume = pvc.spec.volume_name
                text = f'persistentvolumeclaim "{name}" bound to non-existent persistentvolume'
                return f'{text} "{volume}"'
            if pvc.metadata.deletion_timestamp is not None:
                return f'persistentvolumeclaim "{name}" is being deleted'
            if is_ephemeral and not _is_owned(pvc, pod):
                meta = pod.metadata
                text = f"PVC {pvc.metadata.namespace}/{name} was not created for pod"
                return f"{text} {meta.namespace}/{meta.name} (pod is not owner)"
        if any(not self._waits_for_consumer(pvc) for pvc in self._unbound_claims(pod)):
            return "pod has unbound immediate PersistentVolumeClaims"
        return ""

    def plan(self, pod: Pod, node: NodeInfo) -> Plan | str:
        """Return the plan to bind a pod's PVCs on a node, or the reason why there is none.

        Kubernetes: `FindPodVolumes`, `checkBoundClaims`.
        """
        for pvc in self._claims_of(pod):
            if volume_rules.is_bound(pvc):
                volume = self.volumes.get(pvc.spec.volume_name)
                if volume is None:
                    return NO_VOLUME
                if not matches_node_affinity(volume, node):
                    return NODE_CONFLICT
        return self.plan_unbound(pod, node)

    def plan_unbound(self, pod: Pod, node: NodeInfo) -> Plan | str:
        """Like `plan`, but without checking the PVCs that are bound already.

        The smallest PVC chooses first. Each gets its pre-bound PV, or else a free PV, or else is
        provisioned. A PVC with a selected node is already being provisioned there, so it takes no
        free PV and fits no other node.

        Kubernetes: `findMatchingVolumes`.
        """
        bindings: dict[str, tuple[PersistentVolume, PersistentVolumeClaim]] = {}
        provisions = []
        for pvc in sorted(self._unbound_claims(pod), key=volume_rules.requested):
            pv = self._prebound_volume(pvc)
            selected_node = self._selected_node(pvc)
            if pv is not None:
                if not matches_node_affinity(pv, node):
                    return NO_MATCH
            elif not selected_node:
                pv = self._best_free_volume(pvc, node, bindings)
            elif selected_node != node.name:  # the PVC is being provisioned for another node
                return NO_MATCH

            if pv is not None:
                bindings[pv.metadata.name] = pv, pvc
            elif error := self._provisioning_error(pvc, node):
                return error
            else:
                provisions.append(pvc)
        return Plan(node.name, tuple(bindings.values()), tuple(provisions))

    def usage(self, plan: Plan, node: NodeInfo) -> Iterable[tuple[Decimal, Decimal]]:
        """Return a plan's requested and available bytes for each StorageClass, for scoring.

        If the plan binds existing PVs, only those count, and their sizes are what is available.
        Otherwise it is the free capacity that the CSI drivers report.
        """
        by_class: dict[str, tuple[Decimal, Decimal]] = {}
        for volume, pvc in plan.bindings:
            class_name = volume_rules.class_of(volume)
            requested_total, available = by_class.get(class_name, (0, 0))
            by_class[class_name] = (
                requested_total + volume_rules.requested(pvc),
                available + volume_rules.capacity(volume),
            )
        if plan.bindings:
            return by_class.values()
        for pvc in plan.provisions:
            class_name = volume_rules.class_of(pvc)
            requested = volume_rules.requested(pvc)
            if (free := self.capacity.free(self.classes[class_name], requested, node)) is not None:
                requested_total, _ = by_class.get(class_name, (0, 0))
                by_class[class_name] = requested_total + requested, free
        return by_class.values()

    def bound_volumes(self, pod: Pod) -> Iterator[PersistentVolume | None]:
        """Yield the PVs of a pod's bound PVCs; None for a PV that does not exist."""
        for pvc in self._claims_of(pod):
            if volume_rules.is_bound(pvc):
                yield self.volumes.get(pvc.spec.volume_name)

    def has_unbound(self, pod: Pod) -> bool:
        """Whether a pod has unbound PVCs."""
        return any(True for _ in self._unbound_claims(pod))

    def assume(self, plan: Plan) -> None:
        """Assume a plan's bindings and provisions. Kubernetes: `AssumePodVolumes`."""
        for volume, pvc in plan.bindings:
            self._assumed_pvc_by_pv[volume.metadata.name] = key_of(pvc)
            self._assumed_pv_by_pvc[key_of(pvc)] = volume.metadata.name
        for pvc in plan.provisions:
            self._assumed_node_by_pvc[key_of(pvc)] = plan.node

    def forget(self, plan: Plan) -> None:
        """Drop a plan's assumptions, after it succeeded or failed.

        Kubernetes: `RevertAssumedPodVolumes`.
        """
        for volume, pvc in plan.bindings:
            self._assumed_pvc_by_pv.pop(volume.metadata.name, None)
            self._assumed_pv_by_pvc.pop(key_of(pvc), None)
        for pvc in plan.provisions:
            self._assumed_node_by_pvc.pop(key_of(pvc), None)

    def outcome(self, plan: Plan, written: Mapping[str, int]) -> str | None:
        """Return `_COMPLETED`, `_PENDING`, or the error message if the plan has failed.

        `written` holds the resourceVersions of the scheduler's own writes, by a PV's name or a
        PVC's namespace/name. While a cached object is older than that, the plan is pending.
        """
        for volume, pvc in plan.bindings:
            name = volume.metadata.name
            cached = self.volumes.get(name)
            if cached is None:
                return f'persistentvolume "{name}" not found'
            if int(cached.metadata.resource_version) < written.get(name, 0):
                return _PENDING
            ref = cached.spec.claim_ref
            if ref is None or not ref.uid or not volume_rules.is_for(cached, pvc):
                return f'ClaimRef got reset for pv "{name}"'
        for pvc in plan.claims:
            name = pvc.metadata.name
            current = self.claims.get(key_of(pvc))
            if current is None or current.metadata.uid != pvc.metadata.uid:
                return f'persistentvolumeclaim "{name}" not found'
            if int(current.metadata.resource_version) < written.get(key_of(pvc), 0):
                return _PENDING
            if volume_rules.is_bound(current):
                continue
            # A provisioner reports its failure by removing this annotation.
            selected = current.metadata.annotations.get(volume_rules.SELECTED_NODE)
            if pvc in plan.provisions and selected != plan.node:
                return f'provisioning failed for PVC "{name}"'
            return _PENDING
        return _COMPLETED

    def outcome_on(self, node: NodeInfo, plan: Plan, written: Mapping[str, int]) -> str | None:
        """Return a plan's `outcome`, which also requires that the node can use the bound PVs.

        Kubernetes: `checkBindings`.
        """
        if node.node is None:
            return f'node "{node.name}" not found'
        if (outcome := self.outcome(plan, written)) != _COMPLETED:
            return outcome
        for pvc in plan.claims:
            name = self.claims[key_of(pvc)].spec.volume_name
            if name not in self.volumes:
                return _PENDING
            if not matches_node_affinity(self.volumes[name], node):
                return f'pv "{name}" node affinity doesn\'t match node "{node.name}"'
        return _COMPLETED

    def exclusive_claims(self, pod: Pod) -> Iterator[str]:
        """Yield a pod's ReadWriteOncePod PVCs."""
        for pvc in self._claims_of(pod):
            if READ_WRITE_ONCE_POD in pvc.spec.access_modes:
                yield key_of(pvc)

    def volumes_of(self, pod: Pod) -> Iterator[PersistentVolume]:
        """Yield the PVs that a pod's PVCs already name."""
        for pvc in self._claims_of(pod):
            if (pv := self.volumes.get(pvc.spec.volume_name)) is not None:
                yield pv

    def drivers_of(self, pod: Pod) -> dict[str, str]:
        """Return the CSI driver of each volume that a pod's PVCs have or will get.

        The key is `DRIVER^HANDLE` for an existing volume, and otherwise the PVC's namespace/name.
        So a volume counts once towards a node's limit, however many pods share it.

        Kubernetes: `filterAttachableVolumes`.
        """
        drivers: dict[str, str] = {}
        for pvc in self._claims_of(pod):
            if pvc.spec.volume_name in self.volumes:
                drivers |= self.drivers_by_name((pvc.spec.volume_name,))
            elif (storage_class := self.classes.get(volume_rules.class_of(pvc))) is not None:
                drivers[key_of(pvc)] = storage_class.provisioner
        return drivers

    def drivers_by_name(self, names: Iterable[str]) -> dict[str, str]:
        """Return the driver of each named CSI volume, by driver and volume handle."""
        pvs = (self.volumes.get(name) for name in names)
        return {
            f"{csi.driver}^{csi.volume_handle}": csi.driver
            for volume in pvs
            if volume is not None and (csi := volume.spec.csi) is not None
        }

    def _claims_of(self, pod: Pod) -> Iterator[PersistentVolumeClaim]:
        is_ephemeral_by_name = dict(_pvc_references(pod))  # two volumes may name the same PVC
        for name in is_ephemeral_by_name:
            if (pvc := self.claims.get(f"{pod.metadata.namespace}/{name}")) is not None:
                yield pvc

    def _unbound_claims(self, pod: Pod) -> Iterator[PersistentVolumeClaim]:
        return (pvc for pvc in self._claims_of(pod) if not volume_rules.is_bound(pvc))

    def _waits_for_consumer(self, pvc: PersistentVolumeClaim) -> bool:
        """Whether an unbound PVC has the binding mode WaitForFirstConsumer."""
        storage_class = self.classes.get(volume_rules.class_of(pvc))
        return volume_rules.waits_for_consumer(pvc, storage_class) and not pvc.spec.volume_name

    def _selected_node(self, pvc: PersistentVolumeClaim) -> str:
        """Return a PVC's selected node, which may have been chosen for another pod."""
        annotations: Mapping[str, str] = pvc.metadata.annotations
        return self._assumed_node_by_pvc.get(key_of(pvc)) or annotations.get(
            volume_rules.SELECTED_NODE, ""
        )

    def _prebound_volume(self, pvc: PersistentVolumeClaim) -> PersistentVolume | None:
        """Return the PV that is assumed for, or pre-bound to, a PVC."""
        key = key_of(pvc)
        if (assumed := self.volumes.get(self._assumed_pv_by_pvc.get(key, ""))) is not None:
            return assumed
        return volume_rules.best_match(
            pvc, self._prebound_pvs.get(key, {}).values(), only_reserved=True
        )

    def _best_free_volume(
        self, pvc: PersistentVolumeClaim, node: NodeInfo, taken: Mapping[str, object]
    ) -> PersistentVolume | None:
        """Return the best available PV, except those `taken` by the pod's other PVCs."""
        free = self._free_pvs.get(volume_rules.class_of(pvc), {})
        available = [
            free[name] for name in free if name not in taken and name not in self._assumed_pvc_by_pv
        ]
        is_reachable = partial(matches_node_affinity, node=node)
        return volume_rules.best_match(pvc, available, is_reachable=is_reachable, by_size=True)

    def _provisioning_error(self, pvc: PersistentVolumeClaim, node: NodeInfo) -> str:
        """Return why a PVC cannot be provisioned for a node; empty if it can.

        Kubernetes: `checkVolumeProvisions`.
        """
        storage_class = self.classes.get(volume_rules.class_of(pvc))
        if (
            storage_class is None
            or storage_class.provisioner == well_known.NO_PROVISIONER
            or not volume_rules.is_allowed(storage_class.allowed_topologies, node.labels)
        ):
            return NO_MATCH
        has_space = self.capacity.suffices(storage_class, volume_rules.requested(pvc), node)
        return "" if has_space else NO_SPACE

    def _index_of(
        self, volume: PersistentVolume
    ) -> tuple[dict[str, dict[str, PersistentVolume]], str]:
        """Return a PV's index and key: unbound PVs by StorageClass, the others by PVC."""
        ref = volume.spec.claim_ref
        if ref is None:
            return self._free_pvs, volume_rules.class_of(volume)
        return self._prebound_pvs, f"{ref.namespace}/{ref.name}"


def matches_node_affinity(volume: PersistentVolume, node: NodeInfo) -> bool:
    """Whether a node matches a PV's node affinity. Unlike Kubernetes, this checks `matchFields`."""
    affinity = volume.spec.node_affinity
    if affinity is None or affinity.required is None:
        return True
    return any(matches(term, node) for term in affinity.required.node_selector_terms)


def key_of(pvc: PersistentVolumeClaim) -> str:
    return f"{pvc.metadata.namespace}/{pvc.metadata.name}"


def _pvc_references(pod: Pod) -> Iterator[tuple[str, bool]]:
    """Yield the name of each of a pod's PVCs, and whether it is ephemeral."""
    for volume in pod.spec.volumes:
        if name := volume_rules.claim_name(pod, volume):
            yield name, volume.ephemeral is not None


def _is_owned(pvc: PersistentVolumeClaim, pod: Pod) -> bool:
    owners = pvc.metadata.owner_references
    return any(ref.controller and ref.uid == pod.metadata.uid for ref in owners)
