"""The order in which a StatefulSet's pods are created, deleted and updated.

OrderedReady takes one step at a time: pods are created from the lowest ordinal up, each once its
predecessors are available, and deleted from the highest down. Parallel does not wait. With either
policy, an ordinal gets a new pod only after the old one is removed.

Source: Kubernetes pkg/controller/statefulset/stateful_set_control.go (updateStatefulSet).
"""

from collections.abc import Container, Iterable, Iterator, Mapping
from datetime import datetime, timedelta

from pybernetes.api.apps_v1 import StatefulSet
from pybernetes.api.core_v1 import Pod
from pybernetes.contracts.auto_rollback import State
from pybernetes.machinery import intstr
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import Action, Batch, Create, Delete, Patch, RecheckAt, WriteEvents
from . import statefulset_claims
from .statefulset_identity import (
    Version,
    available_at,
    desired_ordinals,
    is_terminating,
    labels,
    new_pod,
    pod_name,
    version_of,
)

REJECTED_POD_DELAY = timedelta(seconds=1)
"""The delay before replacing a pod that its node rejected: the next will likely be rejected too.

Differs: Kubernetes replaces it without delay.
"""


@dataclass(frozen=True, slots=True)
class Replicas:
    """A StatefulSet's pods and PVCs, with its current and update revisions."""

    owner: StatefulSet
    pods: Mapping[int, Pod]
    """The set's pods by ordinal."""
    taken: frozenset[int]
    """Ordinals whose pod names are taken by pods that the set does not own."""
    claims: statefulset_claims.Claims
    current: Version
    """The currentRevision: that of the pods that are not updated yet."""
    update: Version
    """The updateRevision: that of the set's template."""
    now: datetime
    release: Release = DEFAULT
    """The Kubernetes release that the cluster emulates."""

    def is_available(self, ordinal: int) -> bool:
        """Whether an ordinal's pod is available and not terminating."""
        pod = self.pods.get(ordinal)
        if pod is None or is_terminating(pod):
            return False
        available_from = available_at(self.owner, pod)
        return available_from is not None and available_from <= self.now

    def is_blocked(self, ordinal: int) -> bool:
        """Whether an ordinal has no pod and cannot get one yet.

        Either a pod that the set does not own has the name, or one of the PVCs is terminating.
        """
        return ordinal not in self.pods and (
            ordinal in self.taken
            or statefulset_claims.are_terminating(self.owner, ordinal, self.claims)
        )

    @property
    def surplus(self) -> list[int]:
        """The ordinals outside the desired range, highest first."""
        return sorted(self.pods.keys() - set(desired_ordinals(self.owner)), reverse=True)


def next_steps(replicas: Replicas, rollback: State) -> Iterator[Action]:
    """Yield the actions that podManagementPolicy allows now; later reconciles do the rest.

    `rollback` is the set's state of automatic rollback.

    Kubernetes: `updateStatefulSet`.
    """
    if owner_changes := [*_release_claims(replicas)]:
        yield from owner_changes
        return
    broken = [*_broken_ordinals(replicas, rollback)]
    if replicas.owner.spec.pod_management_policy != "Parallel":
        yield from _ordered_steps(replicas, broken)
    elif broken:
        yield from _delete_pods(replicas, broken)
    else:
        yield from _parallel_steps(replicas)


def _release_claims(replicas: Replicas) -> Iterator[Action]:
    """Remove the set's ownership of its PVCs after `whenDeleted` has changed to Retain.

    Differs: Kubernetes waits for the pods to be ready, so deleting the set can still delete PVCs.
    """
    for ordinal, pod in replicas.pods.items():
        if statefulset_claims.are_to_be_released(replicas.owner, ordinal, replicas.claims):
            yield from statefulset_claims.sync_owners(replicas.owner, ordinal, pod, replicas.claims)


def _broken_ordinals(replicas: Replicas, rollback: State) -> Iterator[int]:
    """Yield the ordinals of the unready pods that an automatic rollback has made outdated.

    An update normally waits for a pod to become ready, but a pod of a failed revision may never
    become ready. These pods are therefore replaced without waiting.
    """
    if (last := rollback.last) is None:
        return
    is_rolled_back = rollback.rejected and replicas.update.name == rollback.good
    for ordinal, pod in replicas.pods.items():
        created = pod.metadata.creation_timestamp
        version = version_of(pod)
        has_failed_revision = rollback.good and version == last.revision
        # Several rollouts may have failed in a row, and each may have left pods behind. If the
        # rollback was undone, the pods of the restored revision are left over too.
        is_created_since_failure = created and last.since and created >= last.since
        is_left_over = is_created_since_failure and (is_rolled_back or version == last.restored)
        if not (has_failed_revision or is_left_over):
            continue
        is_outdated = version != version_for(replicas, ordinal).name
        if is_outdated and pods.is_active(pod) and not pods.is_ready(pod):
            yield ordinal


def _ordered_steps(replicas: Replicas, broken: Container[int]) -> Iterator[Action]:
    """Act on the lowest ordinal that is not available; if all are, scale down, then update.

    Kubernetes: `processReplica`.
    """
    for ordinal in desired_ordinals(replicas.owner):
        pod = replicas.pods.get(ordinal)
        if pod is None:
            yield from _create_pods(replicas, [ordinal])
            return
        if pods.is_terminal(pod):
            yield from _delete_terminal(replicas, [ordinal])
            return
        if ordinal in broken:  # deleted only once the lower ones are available; it may yet recover
            yield from _delete_pods(replicas, [ordinal])
            return
        if not replicas.is_available(ordinal):
            if _is_pending(pod):
                yield from _sync_claims(replicas, [ordinal])
            return
        yield from _sync_identity(replicas, ordinal)
    surplus = replicas.surplus
    yield from _sync_claims(replicas, surplus)
    if surplus:
        yield from _delete_highest_surplus(replicas, surplus)
    else:
        yield from _delete_pods(replicas, ordinals_to_update(replicas))


def _delete_highest_surplus(replicas: Replicas, surplus: list[int]) -> Iterator[Action]:
    """Delete the highest surplus pod, unless both it and a lower one are unavailable.

    Kubernetes: `processCondemned`.
    """
    highest, *lower = surplus
    if replicas.is_available(highest) or all(map(replicas.is_available, lower)):
        yield from _delete_pods(replicas, [highest])


def _first_blocked_position(replicas: Replicas, ordinals: range) -> int | None:
    """Return the position of the first blocked ordinal, counted from 1; None if there is none."""
    for position, ordinal in enumerate(ordinals, start=1):
        if replicas.is_blocked(ordinal):
            return position
    return None


def _parallel_steps(replicas: Replicas) -> Iterator[Action]:
    """Create, delete and update pods without waiting for their predecessors.

    Kubernetes handles the ordinals in batches of 1, 2, 4 and so on, and stops after the first batch
    with a blocked ordinal. This function stops at the same place: if the 5th ordinal is blocked, it
    handles the first 7, and neither scales down nor updates.

    Kubernetes: `runForAll`, `processReplica`.
    """
    ordinals = desired_ordinals(replicas.owner)
    blocked_position = _first_blocked_position(replicas, ordinals)
    if blocked_position is not None:
        # The batches end at the positions 1, 3, 7 and so on.
        end_of_batch = 2 ** blocked_position.bit_length() - 1
        ordinals = ordinals[:end_of_batch]
    existing = [ordinal for ordinal in ordinals if ordinal in replicas.pods]
    terminal = [ordinal for ordinal in existing if pods.is_terminal(replicas.pods[ordinal])]
    yield from _delete_terminal(replicas, terminal)
    yield from _create_pods(
        replicas, [ordinal for ordinal in ordinals if ordinal not in replicas.pods]
    )
    for ordinal in existing:
        if ordinal not in terminal:
            yield from _sync_identity(replicas, ordinal)
    if blocked_position is None:
        yield from _sync_claims(replicas, replicas.surplus)
        yield from _delete_pods(replicas, [*replicas.surplus, *ordinals_to_update(replicas)])


def ordinals_to_update(replicas: Replicas) -> Iterator[int]:
    """Choose the pods that a rolling update replaces now, from the highest ordinal down.

    A pod is stale if it does not have the update revision. Without `maxUnavailable`, a stale pod is
    replaced once all higher ordinals are updated and available.

    With `maxUnavailable`, at most that many replacements are in progress, since new pods may be
    slow to start. In addition, an available pod is replaced only while fewer than that many pods
    are unavailable. This second limit does not apply to a stale pod that is already unavailable.

    Differs: with `maxUnavailable`, Kubernetes never replaces a pod that is already unavailable.

    Kubernetes: `updateStatefulSetAfterInvariantEstablished`.
    """
    owner = replicas.owner
    if owner.spec.update_strategy.type == "OnDelete":
        return
    ordinals = desired_ordinals(owner)
    lowest_updatable = ordinals.start + partition(owner)
    available = set(filter(replicas.is_available, ordinals))
    stale = [
        ordinal
        for ordinal in ordinals
        if (pod := replicas.pods.get(ordinal)) is not None
        and version_of(pod) != replicas.update.name
        and pods.is_active(pod)
    ]
    rolling = owner.spec.update_strategy.rolling_update
    if rolling is None or rolling.max_unavailable is None:
        unfinished = {*stale, *(set(ordinals) - available)}
        if not unfinished:
            return
        highest = max(unfinished)
        if highest in stale and highest >= lowest_updatable:
            yield highest
        return
    max_unavailable = max(1, intstr.scaled(rolling.max_unavailable, len(ordinals), round_up=False))
    unavailable_count = len(ordinals) - len(available)
    # A replacement is in progress at each unavailable ordinal that no longer has a stale pod.
    in_progress_count = unavailable_count - len(set(stale) - available)
    for ordinal in reversed(stale):
        if in_progress_count >= max_unavailable or ordinal < lowest_updatable:
            return
        if ordinal in available:
            if unavailable_count >= max_unavailable:
                continue
            unavailable_count += 1
        in_progress_count += 1
        yield ordinal


def partition(owner: StatefulSet) -> int:
    """Return the partition: how many of the lowest ordinals a rolling update skips."""
    rolling = owner.spec.update_strategy.rolling_update
    return (rolling.partition or 0) if rolling else 0


def version_for(replicas: Replicas, ordinal: int) -> Version:
    """Return the version for a new pod: the current one below the partition, else the update.

    Kubernetes: `newVersionedStatefulSetPod`.
    """
    owner = replicas.owner
    strategy = owner.spec.update_strategy
    if strategy.type == "OnDelete":
        return replicas.update
    old_pod_count = partition(owner)
    if strategy.rolling_update is None:
        # There is no partition, so the number of pods with the current revision takes its place.
        old_pod_count = sum(
            version_of(pod) == replicas.current.name and not is_terminating(pod)
            for pod in replicas.pods.values()
        )
    is_old = ordinal < desired_ordinals(owner).start + old_pod_count
    return replicas.current if is_old else replicas.update


def _create_pods(replicas: Replicas, ordinals: Iterable[int]) -> Iterator[Action]:
    """Create the pods whose PVCs exist, and the PVCs of the others.

    Kubernetes: `CreateStatefulPod`.
    """
    owner = replicas.owner
    pod_creates: dict[int, Create] = {}
    claim_creates: list[Create] = []
    for ordinal in ordinals:
        if replicas.is_blocked(ordinal):
            yield from statefulset_claims.report_terminating(owner, ordinal, replicas.claims)
            continue
        if needed := statefulset_claims.create_missing(owner, ordinal, replicas.claims):
            claim_creates += needed
            continue
        pod_creates[ordinal] = Create(
            Pod,
            new_pod(owner, ordinal, version_for(replicas, ordinal)),
            _pod_events(owner, "Create", pod_name(owner, ordinal)),
        )
    if pod_creates:
        yield Batch(tuple(pod_creates.values()))
    if claim_creates:
        yield Batch(tuple(claim_creates))
    yield from _sync_claims(replicas, pod_creates)


def _sync_identity(replicas: Replicas, ordinal: int) -> Iterator[Action]:
    """Sync a pod's identity labels and PVCs. Kubernetes: `UpdateStatefulPod`, `updateIdentity`."""
    owner = replicas.owner
    pod = replicas.pods[ordinal]
    yield from _sync_claims(replicas, [ordinal])
    identity_labels = labels(owner, ordinal)
    has_identity_labels = identity_labels.items() <= pod.metadata.labels.items()
    if not has_identity_labels:
        events = _pod_events(owner, "Update", pod.metadata.name)
        yield Patch(
            pod, {"metadata": {"labels": identity_labels}}, is_versioned=False, events=events
        )


def _sync_claims(replicas: Replicas, ordinals: Iterable[int]) -> Iterator[Action]:
    """Create the missing PVCs of desired, pending pods, and apply the retention policy."""
    owner = replicas.owner
    for ordinal in ordinals:
        pod = replicas.pods.get(ordinal)
        if pod and _is_pending(pod) and ordinal in desired_ordinals(owner):
            yield from statefulset_claims.create_missing(owner, ordinal, replicas.claims)
        yield from statefulset_claims.sync_owners(owner, ordinal, pod, replicas.claims)


def _is_pending(pod: Pod) -> bool:
    return pod.status.phase in ("", "Pending")


def _delete_terminal(replicas: Replicas, terminal: Iterable[int]) -> Iterator[Action]:
    """Delete terminal pods; they are recreated once they are removed."""
    deletable_times = {
        ordinal: _deletable_at(replicas.pods[ordinal], replicas.now) for ordinal in terminal
    }
    yield from _delete_pods(
        replicas, [ordinal for ordinal, when in deletable_times.items() if when <= replicas.now]
    )
    if later := [when for when in deletable_times.values() if when > replicas.now]:
        yield RecheckAt(min(later))


def _deletable_at(pod: Pod, now: datetime) -> datetime:
    """Return when a terminal pod may be deleted: now, unless its node never started it."""
    created = pod.metadata.creation_timestamp
    if created is None or pod.status.container_statuses:
        return now
    return created + REJECTED_POD_DELAY


def _delete_pods(replicas: Replicas, ordinals: Iterable[int]) -> Iterator[Action]:
    """Delete the pods that are not terminating yet. Kubernetes: `DeleteStatefulPod`."""
    condemned = [replicas.pods[ordinal] for ordinal in ordinals]
    deletes = tuple(
        Delete(pod, events=_pod_events(replicas.owner, "Delete", pod.metadata.name))
        for pod in condemned
        if not is_terminating(pod)
    )
    if deletes:
        yield Batch(deletes)


def _pod_events(owner: StatefulSet, verb: str, name: str) -> WriteEvents:
    """Return the Events for a write's success and failure."""
    subject = f"{verb} Pod {name} in StatefulSet {owner.metadata.name}"
    failure = f"{subject} failed error: {{error}}"
    return WriteEvents(
        about=owner,
        reason=f"Successful{verb}",
        message=f"{subject} successful",
        reason_failed=f"Failed{verb}",
        message_failed=failure,
    )
