"""Vectorised scheduling of one pod in a large cluster.

The result equals that of `schedule`, which works node by node. Source: kube-scheduler
schedule_one.go.
"""

import random
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from pybernetes.machinery.dataclass import dataclass

from ..cluster import Cluster
from ..framework import Filter, NodeInfo, PodInfo, Profile, Rejection
from ..nominations import Nominations
from ..optional_methods import concerns
from ..schedule import Assigned, SameForAll, Unschedulable
from .kinds import Kinds
from .known_refusals import KnownRefusals
from .nominated import nominated
from .resources import FitForm
from .table import Ints, Table
from .verdicts import Refusals, Rejections, Totals

ENOUGH = 100
"""The feasible nodes to find when a plugin runs per node. Source: minFeasibleNodesToFind."""


@dataclass(frozen=True, slots=True)
class _Asked:
    """A filter that must be called for each node."""

    plugin: Filter
    after: int
    """The rejections of later plugins have codes above this."""


class Columns:
    """The node table of a cluster, and the vectorised forms of the plugins."""

    def __init__(self, cluster: Cluster) -> None:
        self.table = cluster.view(Table)
        self._known = KnownRefusals(cluster)
        # by id; holding the plugin keeps its id valid
        self._forms: dict[int, tuple[object, Any]] = {}

    def decide(
        self, pod: PodInfo, profile: Profile, nominations: Nominations, rng: random.Random
    ) -> Assigned | Unschedulable:
        """Return the pod's nominated node if it fits, else the best node; `rng` breaks ties."""
        table = self.table
        table.refresh()
        self._known.check(nominations)
        place = nominations.node_of(pod.uid)
        if not place and (known := self._known.get(pod, profile)) is not None:
            return known
        for prefilter in profile.prefilters:
            if why := prefilter.prefilter(pod):
                return Unschedulable(SameForAll(table.names, why), is_for_all=True)
        refusals = Refusals(len(table))
        asked = self._refuse(pod, profile.filters, refusals)
        by_arrays = len(refusals.reasons)
        self._keep_promises(pod, profile, nominations, refusals)
        rows = refusals.fitting
        own = table.row(place)
        if own in rows and not _objection(pod, table.nodes[own], asked):
            rows = np.array([own])
        elif asked or any(self._form(plugin) is None for plugin, _ in profile.scores):
            rows = self._in_turn(pod, profile, rows, rng)
            rows = self._find(pod, rows, asked, refusals, ENOUGH)
        if not len(rows):
            self._complete(pod, asked, refusals, by_arrays)
            found = Unschedulable(Rejections(table.names, refusals))
            if not asked and not place and all(map(self._form, profile.prefilters)):
                self._known.put(pod, profile, found)
            return found
        totals = self._totals(pod, profile, rows)
        best = np.flatnonzero(totals == totals.max())
        chosen = rows[best[rng.randrange(len(best))]]
        return Assigned(table.names[chosen], Totals(table.names, rows, totals))

    def judge(
        self, pod: PodInfo, profile: Profile, nominations: Nominations
    ) -> tuple[dict[str, Rejection], list[str], list[list[int]]]:
        """Return the rejections, the feasible nodes, and each plugin's scores for those.

        Unlike `decide`, this evaluates every node, even with per-node plugins.
        """
        self.table.refresh()
        refusals = Refusals(len(self.table))
        asked = self._refuse(pod, profile.filters, refusals)
        by_arrays = len(refusals.reasons)
        self._keep_promises(pod, profile, nominations, refusals)
        rows = refusals.fitting
        if asked:
            rows = self._find(pod, rows, asked, refusals, len(rows))
            self._complete(pod, asked, refusals, by_arrays)
        scores = [each.tolist() for each in self._scores(pod, profile, rows)] if len(rows) else []
        return refusals.by_name(self.table.names), [self.table.names[row] for row in rows], scores

    def _refuse(self, pod: PodInfo, filters: Sequence[Filter], refusals: Refusals) -> list[_Asked]:
        """Run the vectorised filters; return the filters that must still run per node."""
        asked = []
        for plugin in filters:
            form = self._form(plugin)
            is_done = form is not None and form.refuse(pod, self.table, refusals)
            if not is_done and concerns(plugin, pod):
                asked.append(_Asked(plugin, len(refusals.reasons) - 1))
        return asked

    def _keep_promises(
        self, pod: PodInfo, profile: Profile, nominations: Nominations, refusals: Refusals
    ) -> None:
        """Reject nodes on which the pod would take resources reserved for nominated pods."""
        names = nominations.ahead_of(pod)
        if not names:
            return

        def ask(pod: PodInfo, node: NodeInfo) -> Rejection | None:
            return nominations.rejection(pod, node, profile)

        owed = nominated(pod, self.table, nominations)
        for plugin in profile.filters:
            if isinstance(form := self._form(plugin), FitForm):
                form.refuse_beside(owed, pod, self.table, refusals, ask)
        for row in map(self.table.row, names):
            if row < 0 or refusals.codes[row]:
                continue  # an already rejected node keeps its reason
            if why := ask(pod, self.table.nodes[row]):
                refusals.refuse_one(row, why)
        self.table.refresh()  # the simulation added nominated pods temporarily

    def _in_turn(self, pod: PodInfo, profile: Profile, rows: Ints, rng: random.Random) -> Ints:
        """Order the nodes for the per-node filters.

        Half of the first batch are the best by vectorised score, half are random. If an extender
        rejects them all, the next attempt thus tries different ones.
        """
        if len(rows) <= ENOUGH:
            return rows
        rows = np.roll(rows, rng.randrange(len(rows)))
        order = np.argsort(-self._quick_totals(pod, profile, rows), kind="stable")
        best = np.zeros(len(rows), np.bool_)
        best[order[: ENOUGH // 2]] = True
        return np.concatenate((rows[best], rows[~best]))

    def _find(
        self, pod: PodInfo, rows: Ints, asked: Sequence[_Asked], refusals: Refusals, enough: int
    ) -> Ints:
        """Run the per-node filters until `limit` feasible nodes are found."""
        found: list[int] = []
        for row in rows.tolist():
            if why := _objection(pod, self.table.nodes[row], asked):
                refusals.refuse_one(row, why)
                continue
            found.append(row)
            if len(found) == enough:
                break
        return np.array(found, np.int64)

    def _complete(
        self, pod: PodInfo, asked: Sequence[_Asked], refusals: Refusals, by_arrays: int
    ) -> None:
        """Run per-node filters on nodes that later filters rejected, so that the first
        reason wins.
        """
        for each in asked:
            later = (refusals.codes > each.after) & (refusals.codes < by_arrays)
            for row in np.flatnonzero(later).tolist():
                if why := each.plugin.filter(pod, self.table.nodes[row]):
                    refusals.refuse_one(row, why)

    def _totals(self, pod: PodInfo, profile: Profile, rows: Ints) -> Ints:
        """Return the weighted sum of all plugins' scores."""
        totals = np.zeros(len(rows), np.int64)
        for scores, (_, weight) in zip(
            self._scores(pod, profile, rows), profile.scores, strict=True
        ):
            totals += weight * scores
        return totals

    def _scores(self, pod: PodInfo, profile: Profile, rows: Ints) -> Iterator[Ints]:
        """Yield the scores of each plugin."""
        slow = [each for each in profile.prescores if self._form(each) is None]
        is_slow = slow or any(self._form(plugin) is None for plugin, _ in profile.scores)
        nodes = [self.table.nodes[row] for row in rows.tolist()] if is_slow else []
        for prescore in slow:
            prescore.prescore(pod, nodes)
        for plugin, _ in profile.scores:
            if (form := self._form(plugin)) is not None:
                yield form.scores(pod, self.table, rows)
            else:
                scores = plugin.normalise({node.name: plugin.score(pod, node) for node in nodes})
                yield np.array([scores[node.name] for node in nodes], np.int64)

    def _quick_totals(self, pod: PodInfo, profile: Profile, rows: Ints) -> Ints:
        """Return the weighted sum of the vectorised scores only."""
        totals = np.zeros(len(rows), np.int64)
        for plugin, weight in profile.scores:
            if (form := self._form(plugin)) is not None:
                totals += weight * form.scores(pod, self.table, rows)
        return totals

    def _form(self, plugin: Any) -> Any:
        """Return the vectorised form of a plugin; None if it has none."""
        known = self._forms.get(id(plugin))
        if known is None:
            form: object = None
            if hasattr(plugin, "columnar"):
                form = plugin.columnar()
            elif hasattr(plugin, "question"):
                form = Kinds(plugin)
            known = self._forms[id(plugin)] = plugin, form
        return known[1]


def _objection(pod: PodInfo, node: NodeInfo, asked: Sequence[_Asked]) -> Rejection | None:
    for each in asked:
        if why := each.plugin.filter(pod, node):
            return why
    return None
