"""The backoff before a failed DaemonSet pod is replaced.

A node that refuses a pod refuses the next one, too: they are replaced at once, then after 1 s, 2 s,
4 s … Kept in memory alone: whoever starts anew begins with a short delay.
Source: Kubernetes pkg/controller/daemon (failedPodsBackoff), client-go util/flowcontrol/backoff.go.
"""

from collections.abc import Iterable, Mapping
from dataclasses import field
from datetime import datetime, timedelta

from pybernetes.api.apps_v1 import DaemonSet
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.dataclass import dataclass

from .daemonset_nodes import target

INITIAL = timedelta(seconds=1)
MAXIMUM = timedelta(minutes=15)

Subject = tuple[str, int]
"""uid and generation of a DaemonSet: a new template is tried at once."""


@dataclass(slots=True)
class _Node:
    """What failed on one node."""

    last: datetime
    """When the last of them may be replaced."""
    delay: timedelta = INITIAL
    """Between that one and the next."""
    due: dict[str, datetime] = field(default_factory=dict)
    """For each that is still there, by uid."""


class Failures:
    """The failed pods of one DaemonSet."""

    def __init__(self) -> None:
        self._subject: Subject = ("", 0)
        self._nodes: dict[str, _Node] = {}

    def due(self, owner: DaemonSet, failed: Iterable[Pod], now: datetime) -> Mapping[str, datetime]:
        """Return when each of the failed pods may be replaced, by uid; the same each time."""
        subject = (owner.metadata.uid, owner.metadata.generation)
        if subject != self._subject:
            self._subject = subject
            self._nodes.clear()
        due: dict[str, datetime] = {}
        for pod in failed:
            due[pod.metadata.uid] = self._due(target(pod) or "", pod.metadata.uid, now)
        self._forget(due, now)
        return due

    def _due(self, name: str, uid: str, now: datetime) -> datetime:
        node = self._nodes.get(name)
        if node is None:
            node = self._nodes[name] = _Node(now)
        elif uid not in node.due:
            node.last = max(now, node.last + node.delay)
            node.delay = min(2 * node.delay, MAXIMUM)
        return node.due.setdefault(uid, node.last)

    def _forget(self, due: Mapping[str, datetime], now: datetime) -> None:
        """Drop pods that are gone, and nodes on which nothing failed for long."""
        for name, node in [*self._nodes.items()]:
            node.due = {uid: when for uid, when in node.due.items() if uid in due}
            if not node.due and now - node.last > 2 * MAXIMUM:
                del self._nodes[name]
