"""Groups pods by their owners, for the web console's map and health overview.

The tree has at most two levels: a ReplicaSet is the child of its Deployment, and a Job of its
CronJob. A workload without a parent is a root, and is shown with its children's pods. Pods are
indexed by state and revision, so an event costs O(1), and no query walks a workload's pods.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from pybernetes.api.apps_v1 import DaemonSet, Deployment, StatefulSet
from pybernetes.api.batch_v1 import CronJob
from pybernetes.api.core_v1 import Pod
from pybernetes.diagnosis.core.snapshot import controller_reference, template_of
from pybernetes.machinery import well_known

from . import states
from .pod_states import State
from .states import Summary

DAEMON_SET_GENERATION_ANNOTATION: Final = "deprecated.daemonset.template.generation"
POD_GENERATION_LABEL: Final = "pod-template-generation"
POD_REVISION_LABEL: Final = "controller-revision-hash"
REVISION_DIGITS_MAX: Final = 19
"""A ReplicaSet's revision is an int64. A longer annotation is ignored."""


class Key(NamedTuple):
    """Names a workload as an owner reference does. Keys sort by name.

    The console uses keys. Findings and the snapshot use `Ref`s, which have a resource name, such as
    `pods`, in place of the group.
    """

    name: str
    namespace: str
    kind: str
    group: str

    @classmethod
    def of(cls, obj: Any) -> Key:
        """Return the key of an object."""
        return cls(obj.metadata.name, obj.metadata.namespace, obj.resource.kind, obj.resource.group)


class Batch(NamedTuple):
    """A group of one workload's pods with the same state and revision."""

    state: State
    is_outdated: bool
    pods: Mapping[str, Pod]


class Workload:
    """An owner of pods, or a pod without an owner."""

    __slots__ = ("_summary", "children", "key", "obj", "parent", "pods")

    def __init__(self, key: Key) -> None:
        self.key = key
        self.obj: Any = None
        """The workload object; None for a bare pod or an owner that is not in the snapshot."""
        self.parent: Workload | None = None
        """The owner of a ReplicaSet, or the CronJob of a Job."""
        self.children: dict[Key, Workload] = {}
        self.pods: dict[tuple[State, str], dict[str, Pod]] = {}
        """The pods, indexed by state and revision, then by name."""
        self._summary: Summary | None = None

    def invalidate(self) -> None:
        """Invalidate the cached summary, and that of the parent."""
        self._summary = None
        if self.parent is not None:
            self.parent.invalidate()

    def summary(self) -> Summary:
        """Return the workload's state, such as "ok" or "idle", with a short text for display."""
        if self._summary is None:
            self._summary = self._summarize()
        return self._summary

    def counts(self) -> dict[State, int]:
        """Return pod counts by state, including the pods of child workloads."""
        by_state: dict[State, int] = {}
        for workload in (self, *self.children.values()):
            for (state, _), pods in workload.pods.items():
                by_state[state] = by_state.get(state, 0) + len(pods)
        return by_state

    def has_ready(self) -> bool:
        """Return whether any of its pods is ready."""
        return "ok" in self.counts()

    def any_pod(self) -> Pod | None:
        """Return any pod of the workload; None if it has none."""
        return next((pod for batch in self.batches() for pod in batch.pods.values()), None)

    def batches(self) -> Iterator[Batch]:
        """Yield its pods and those of its children."""
        current = _up_to_date_pod_revision(self.obj)
        for (state, revision), pods in self.pods.items():
            is_outdated = bool(current) and revision != current
            yield Batch(state, is_outdated, pods)
        newest = max(map(_replica_set_revision, self.children.values()), default=0)
        for child in self.children.values():
            for (state, _), pods in child.pods.items():
                child_revision = _replica_set_revision(child)
                is_outdated = child_revision > 0 and child_revision < newest
                yield Batch(state, is_outdated, pods)

    def _summarize(self) -> Summary:
        if self.key.kind == "Pod" and not self.key.group:
            return states.of_object(self.any_pod())
        if self.obj is None:
            return states.of_pods(self.counts())
        if not isinstance(self.obj, CronJob):
            return states.of_workload(self.obj, self.counts())
        if self.obj.spec.suspend:
            return Summary("idle", "Suspended")
        last_job = max(self.children.values(), key=_creation_order, default=None)
        return Summary(last_job.summary().state if last_job else "idle", self.obj.spec.schedule)


class Workloads:
    """All workloads, indexed by pod label."""

    def __init__(self) -> None:
        self._by_key: dict[Key, Workload] = {}
        self._by_label: dict[tuple[str, str, str], Counter[Workload]] = {}
        """By namespace, label and value: how many pods and templates of each workload have it."""

    def get(self, key: Key) -> Workload | None:
        """Return one workload, which may have a parent."""
        return self._by_key.get(key)

    def roots(self, namespace: str) -> list[Workload]:
        """Return the workloads without a parent, of one namespace or of all."""
        return [
            workload
            for workload in self._by_key.values()
            if workload.parent is None and (not namespace or workload.key.namespace == namespace)
        ]

    def selected_by(self, namespace: str, selector: Mapping[str, str]) -> set[Workload]:
        """Return the roots whose pods or templates have all these labels."""
        # For each label, the workloads that have it. They are intersected, starting from the
        # smallest group.
        groups = [self._by_label.get((namespace, *pair), ()) for pair in selector.items()]
        return {
            workload.parent or workload
            for workload in min(groups, key=len, default=())
            if all(workload in group for group in groups)
        }

    def add_pod(self, pod: Pod, state: State) -> None:
        """Add a new pod."""
        workload = self._get_or_create(_workload_key_of(pod))
        workload.pods.setdefault((state, _pod_revision(pod)), {})[pod.metadata.name] = pod
        self._count_labels(workload, pod.metadata.labels, step=1)
        workload.invalidate()

    def remove_pod(self, pod: Pod, state: State) -> None:
        """Remove a pod, exactly as it was added."""
        workload = self._by_key[_workload_key_of(pod)]
        batch_key = state, _pod_revision(pod)
        del workload.pods[batch_key][pod.metadata.name]
        if not workload.pods[batch_key]:
            del workload.pods[batch_key]
        self._count_labels(workload, pod.metadata.labels, step=-1)
        self._invalidate_and_prune(workload)

    def replace_pod(self, old: Pod, new: Pod, state: State) -> bool:
        """Update a pod whose state is unchanged, in place.

        If its labels or its owner changed, do nothing and return False. The caller must then remove
        the old pod and add the new one.
        """
        owner = _workload_key_of(old)
        if old.metadata.labels != new.metadata.labels or owner != _workload_key_of(new):
            return False
        self._by_key[owner].pods[state, _pod_revision(new)][new.metadata.name] = new
        self._by_key[owner].invalidate()
        return True

    def apply(self, old: Any, new: Any) -> None:
        """Apply a change of a Deployment, Job or other workload. Either side can be None."""
        workload = self._get_or_create(Key.of(new or old))
        self._count_labels(workload, _template_labels(workload), step=-1)
        if (parent := workload.parent) is not None:
            del parent.children[workload.key]
            workload.parent = None
            self._invalidate_and_prune(parent)
        workload.obj = new
        if new is not None and (owner := _parent_of(new)) is not None:
            workload.parent = self._get_or_create(owner)
            workload.parent.children[workload.key] = workload
        self._count_labels(workload, _template_labels(workload), step=1)
        self._invalidate_and_prune(workload)

    def _get_or_create(self, key: Key) -> Workload:
        workload = self._by_key.get(key)
        if workload is None:
            workload = self._by_key[key] = Workload(key)
        return workload

    def _invalidate_and_prune(self, workload: Workload) -> None:
        """Invalidate a workload's summary, and forget the workload if nothing is left of it."""
        workload.invalidate()
        if workload.obj is None and not workload.pods and not workload.children:
            del self._by_key[workload.key]

    def _count_labels(self, workload: Workload, labels: Mapping[str, str], step: int) -> None:
        """Add labels to the index or, with a `step` of -1, remove them."""
        for key, value in labels.items():
            label = workload.key.namespace, key, value
            counts = self._by_label.get(label)
            if counts is None:
                counts = self._by_label[label] = Counter()
            counts[workload] += step
            if not counts[workload]:
                del counts[workload]
                if not counts:
                    del self._by_label[label]


def _controller_key(obj: Any) -> Key | None:
    owner = controller_reference(obj)
    if owner is None:
        return None
    group, _, _version = owner.api_version.rpartition("/")
    return Key(owner.name, obj.metadata.namespace, owner.kind, group)


def _workload_key_of(pod: Pod) -> Key:
    """Return a pod's workload. A bare pod is its own, as is one that a Node or a Pod owns."""
    owner = _controller_key(pod)
    if owner is None or (not owner.group and owner.kind in ("Node", "Pod")):
        return Key.of(pod)
    return owner


def _parent_of(obj: Any) -> Key | None:
    """Return the workload that shows this one's pods. A parent never has a parent itself."""
    owner = _controller_key(obj)
    if owner is None:
        return None
    if obj.resource.kind == "Job":
        return owner if (owner.kind, owner.group) == ("CronJob", "batch") else None
    is_custom_resource = "." in owner.group
    can_be_parent = is_custom_resource or (owner.kind, owner.group) == ("Deployment", "apps")
    return owner if obj.resource.kind == "ReplicaSet" and can_be_parent else None


def _template_labels(workload: Workload) -> Mapping[str, str]:
    """Return the labels of a root workload's pod template; empty for any other workload."""
    if workload.obj is None or workload.parent is not None:
        return {}
    return template_of(workload.obj).metadata.labels


def _pod_revision(pod: Pod) -> str:
    """Return the template revision of a DaemonSet's or StatefulSet's pod; "" for other pods."""
    labels = pod.metadata.labels
    return labels.get(POD_GENERATION_LABEL) or labels.get(POD_REVISION_LABEL, "")


def _up_to_date_pod_revision(obj: Any) -> str:
    """Return the `_pod_revision` of pods that are up to date; empty if no pod is outdated."""
    if isinstance(obj, StatefulSet):
        return obj.status.update_revision
    if isinstance(obj, DaemonSet):
        # After a rollback, pods of an earlier generation are up to date.
        is_updated = obj.status.updated_number_scheduled >= obj.status.desired_number_scheduled
        return (
            "" if is_updated else obj.metadata.annotations.get(DAEMON_SET_GENERATION_ANNOTATION, "")
        )
    return ""


def _replica_set_revision(child: Workload) -> int:
    """Return the revision of a Deployment's ReplicaSet; 0 for any other child."""
    if child.parent is None or child.parent.key.kind != Deployment.resource.kind:
        return 0
    text = child.obj.metadata.annotations.get(well_known.REVISION, "")
    return int(text) if text.isdecimal() and len(text) <= REVISION_DIGITS_MAX else 0


def _creation_order(child: Workload) -> tuple[float, str]:
    created = child.obj.metadata.creation_timestamp
    return created.timestamp() if created else 0, child.key.name
