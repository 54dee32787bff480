"""The backoff before a failed DaemonSet pod is replaced.

A node that rejects a pod usually rejects the next one too. The first failed pod of a node is
replaced immediately, the following ones after 1 s, 2 s, 4 s … The state is in memory only, so a
restart resets the backoff.

Source: Kubernetes pkg/controller/daemon (failedPodsBackoff), client-go util/flowcontrol/backoff.go.
"""

from collections.abc import Iterable, Mapping
from dataclasses import field
from datetime import datetime, timedelta

from pybernetes.api.apps_v1 import DaemonSet
from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass

from .daemonset_nodes import target_node

INITIAL = timedelta(seconds=1)
MAXIMUM = timedelta(minutes=15)

BackoffKey = tuple[str, int]
"""A DaemonSet's uid and generation: a new template resets the backoff."""


@dataclass(slots=True)
class _NodeBackoff:
    """The backoff state of one node."""

    latest_replacement: datetime
    """When the latest failed pod may be replaced."""
    delay: timedelta = INITIAL
    """The delay before the next failed pod may be replaced."""
    due: dict[str, datetime] = field(default_factory=dict)
    """The replacement time of each failed pod that still exists, by uid."""


class Failures:
    """The failed pods of one DaemonSet."""

    def __init__(self) -> None:
        self._key: BackoffKey = ("", 0)
        self._nodes: dict[str, _NodeBackoff] = {}

    def due(self, owner: DaemonSet, failed: Iterable[Pod], now: datetime) -> Mapping[str, datetime]:
        """Return when each failed pod may be replaced, by uid; stable across calls."""
        key = (owner.metadata.uid, owner.metadata.generation)
        if key != self._key:
            self._key = key
            self._nodes.clear()
        due: dict[str, datetime] = {}
        for pod in failed:
            due[pod.metadata.uid] = self._schedule_replacement(
                target_node(pod) or "", pod.metadata.uid, now
            )
        self._prune(due, now)
        return due

    def _schedule_replacement(self, node_name: str, uid: str, now: datetime) -> datetime:
        """Return when a failed pod may be replaced; each further failure doubles the delay."""
        backoff = self._nodes.get(node_name)
        if backoff is None:
            backoff = self._nodes[node_name] = _NodeBackoff(now)
        elif uid not in backoff.due:
            backoff.latest_replacement = max(now, backoff.latest_replacement + backoff.delay)
            backoff.delay = min(2 * backoff.delay, MAXIMUM)
        return backoff.due.setdefault(uid, backoff.latest_replacement)

    def _prune(self, due: Mapping[str, datetime], now: datetime) -> None:
        """Forget the pods that are not in `due`, and the nodes without a recent failure."""
        for name, backoff in [*self._nodes.items()]:
            backoff.due = {uid: when for uid, when in backoff.due.items() if uid in due}
            if not backoff.due and now - backoff.latest_replacement > 2 * MAXIMUM:
                del self._nodes[name]
