"""Schedules one pod in a large cluster, with NumPy arrays that have one row per node.

The steps are:

1. Run the forms of the filters, and reject the nodes whose room is reserved for nominated pods.
2. If some plugin must be called node by node, do that only until enough nodes have passed.
3. Score the remaining rows, and pick one of the best.

Apart from the sampling in step 2, the result equals that of `schedule`, which works node by node.

Source: kube-scheduler schedule_one.go.
"""

import random
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from pybernetes.primitives.dataclass import dataclass

from ..cluster import Cluster
from ..framework import Filter, NodeInfo, PodInfo, Profile, Rejection
from ..nominations import Nominations
from ..optional_methods import concerns
from ..plugins.node_affinity import NOT_NAMED, named_nodes
from ..schedule import Assigned, SameForAll, Unschedulable
from .form import form_of
from .nominated import reserved_amounts
from .resources import FitForm
from .results import FEASIBLE, FilterResults, Rejections, Totals
from .table import NO_ROW, Ints, Scores, Table
from .unschedulable_cache import UnschedulableCache

FEASIBLE_NODES_MIN = 100
"""The feasible nodes to find when a plugin runs per node. Source: minFeasibleNodesToFind."""


@dataclass(frozen=True, slots=True)
class _PerNodeFilter:
    """A filter that must be called for each node."""

    plugin: Filter
    last_earlier_code: int
    """The last rejection code before this filter; later plugins' rejections have higher codes."""


class Columns:
    """Schedules pods, using the cluster's node table, which has a NumPy column per property."""

    def __init__(self, cluster: Cluster) -> None:
        self.table = cluster.view(Table)
        self._unschedulable_cache = UnschedulableCache(cluster)
        # Each plugin with its form, by the plugin's `id`. Holding the plugin keeps that id valid.
        self._forms: dict[int, tuple[object, Any]] = {}

    def decide(
        self, pod: PodInfo, profile: Profile, nominations: Nominations, rng: random.Random
    ) -> Assigned | Unschedulable:
        """Return the pod's nominated node if it fits, else the best node; `rng` breaks ties.

        Kubernetes: `schedulePod`.
        """
        table = self.table
        table.refresh()
        # An equivalent pod may already have been found unschedulable.
        self._unschedulable_cache.clear_if_outdated(nominations)
        nominated_node = nominations.node_of(pod.uid)
        if (
            not nominated_node
            and (cached := self._unschedulable_cache.get(pod, profile)) is not None
        ):
            return cached
        for prefilter in profile.prefilters:
            if rejection := prefilter.prefilter(pod):
                return Unschedulable(SameForAll(table.names, rejection), is_from_prefilter=True)

        # Step 1: filter all rows at once.
        filtered = FilterResults(len(table))
        # A pod's node affinity may list the only nodes allowed, as a DaemonSet's pod does.
        if pinned_node_names := named_nodes(pod, profile):
            filtered.reject(table.other_than(pinned_node_names), NOT_NAMED)
        per_node_filters = self._filter_vectorised(pod, profile.filters, filtered)
        vectorised_codes_end = len(filtered.reasons)
        self._filter_nominated(pod, profile, nominations, filtered)
        rows = filtered.feasible

        # Step 2: filter node by node, beginning with the node that the pod is nominated for.
        nominated_row = table.row(nominated_node)
        fits_nominated_node = nominated_row in rows and not _first_rejection(
            pod, table.nodes[nominated_row], per_node_filters
        )
        if fits_nominated_node:
            rows = np.array([nominated_row])
        elif per_node_filters or any(self._form(plugin) is None for plugin, _ in profile.scores):
            rows = self._candidate_order(pod, profile, rows, rng)
            rows = self._filter_per_node(pod, rows, per_node_filters, filtered, FEASIBLE_NODES_MIN)
        if not len(rows):
            self._fix_reason_order(pod, per_node_filters, filtered, vectorised_codes_end)
            unschedulable = Unschedulable(Rejections(table.names, filtered))
            # The cache's key covers only the inputs of plugins that have a form.
            if (
                not per_node_filters
                and not nominated_node
                and all(map(self._form, profile.prefilters))
            ):
                self._unschedulable_cache.put(pod, profile, unschedulable)
            return unschedulable

        # Step 3: score.
        totals = self._totals(pod, profile, rows)
        best_indexes = np.flatnonzero(totals == totals.max())
        best_row = rows[best_indexes[rng.randrange(len(best_indexes))]]
        return Assigned(table.names[best_row], Totals(table.names, rows, totals))

    def evaluate(
        self, pod: PodInfo, profile: Profile, nominations: Nominations
    ) -> tuple[dict[str, Rejection], list[str], list[list[int]]]:
        """Return the rejections, the feasible nodes, and each plugin's scores for those.

        Unlike `decide`, this evaluates every node, even with per-node plugins.
        """
        self.table.refresh()
        filtered = FilterResults(len(self.table))
        per_node_filters = self._filter_vectorised(pod, profile.filters, filtered)
        vectorised_codes_end = len(filtered.reasons)
        self._filter_nominated(pod, profile, nominations, filtered)
        rows = filtered.feasible
        if per_node_filters:
            rows = self._filter_per_node(pod, rows, per_node_filters, filtered, len(rows))
            self._fix_reason_order(pod, per_node_filters, filtered, vectorised_codes_end)
        by_plugin = self._scores(pod, profile, rows) if len(rows) else ()
        scores = [np.broadcast_to(plugin_scores, len(rows)).tolist() for plugin_scores in by_plugin]
        return filtered.by_name(self.table.names), [self.table.names[row] for row in rows], scores

    def _filter_vectorised(
        self, pod: PodInfo, filters: Sequence[Filter], filtered: FilterResults
    ) -> list[_PerNodeFilter]:
        """Run the vectorised filters; return the filters that must still run per node."""
        per_node_filters = []
        for plugin in filters:
            form = self._form(plugin)
            last_code_before = len(filtered.reasons) - 1
            is_done = form is not None and form.reject(pod, self.table, filtered)
            if not is_done and concerns(plugin, pod):
                # The codes of a rechecked plugin's form count as later ones, so that
                # `_fix_reason_order` revisits the nodes that the form has rejected.
                is_rechecked = getattr(form, "is_rechecked_per_node", False)
                last_code = last_code_before if is_rechecked else len(filtered.reasons) - 1
                per_node_filters.append(_PerNodeFilter(plugin, last_earlier_code=last_code))
        return per_node_filters

    def _filter_nominated(
        self, pod: PodInfo, profile: Profile, nominations: Nominations, filtered: FilterResults
    ) -> None:
        """Reject nodes on which the pod would take resources reserved for nominated pods."""
        # Only other pods of equal or higher priority are ahead of this one.
        nominated_node_names = nominations.nodes_with_pods_ahead(pod)
        if not nominated_node_names:
            return

        def check(pod: PodInfo, node: NodeInfo) -> Rejection | None:
            return nominations.rejection(pod, node, profile)

        # First reject, all at once, the nodes that lack resources. Then run the filters on each
        # remaining node that has nominated pods.
        reserved = reserved_amounts(pod, self.table, nominations)
        for plugin in profile.filters:
            form = self._form(plugin)
            if isinstance(form, FitForm):
                form.reject_with_reserved(reserved, pod, self.table, filtered, check)
        for row in map(self.table.row, nominated_node_names):
            if row == NO_ROW or filtered.codes[row] != FEASIBLE:
                continue  # the node is gone, or is already rejected and keeps its reason
            if rejection := check(pod, self.table.nodes[row]):
                filtered.reject_one(row, rejection)
        self.table.refresh()  # `check` added the nominated pods to their nodes, and removed them

    def _candidate_order(
        self, pod: PodInfo, profile: Profile, rows: Ints, rng: random.Random
    ) -> Ints:
        """Order the nodes for the per-node filters.

        The first FEASIBLE_NODES_MIN / 2 are the best by vectorised score. The rest follow from a
        random starting point, so that the next attempt tries different nodes if a scheduler
        extender rejects all of these.
        """
        if len(rows) <= FEASIBLE_NODES_MIN:
            return rows
        rows = np.roll(rows, rng.randrange(len(rows)))
        order = np.argsort(-self._vectorised_totals(pod, profile, rows), kind="stable")
        is_best = np.zeros(len(rows), np.bool_)
        is_best[order[: FEASIBLE_NODES_MIN // 2]] = True
        return np.concatenate((rows[is_best], rows[~is_best]))

    def _filter_per_node(
        self,
        pod: PodInfo,
        rows: Ints,
        per_node_filters: Sequence[_PerNodeFilter],
        filtered: FilterResults,
        limit: int,
    ) -> Ints:
        """Run the per-node filters until `limit` feasible nodes are found.

        Kubernetes: `findNodesThatPassFilters`, `numFeasibleNodesToFind`.
        """
        feasible: list[int] = []
        for row in rows.tolist():
            if rejection := _first_rejection(pod, self.table.nodes[row], per_node_filters):
                filtered.reject_one(row, rejection)
                continue
            feasible.append(row)
            if len(feasible) == limit:
                break
        return np.array(feasible, np.int64)

    def _fix_reason_order(
        self,
        pod: PodInfo,
        per_node_filters: Sequence[_PerNodeFilter],
        filtered: FilterResults,
        vectorised_codes_end: int,
    ) -> None:
        """Give each rejected node the reason of the first filter in the profile that rejects it.

        Suppose that the profile has a per-node filter A and then a vectorised filter B. B ran
        first, so A never saw the nodes that B rejected. A is run on them here, and its reason
        replaces B's. The codes below `vectorised_codes_end` are those of vectorised filters.
        """
        for entry in per_node_filters:
            is_rejected_later = (filtered.codes > entry.last_earlier_code) & (
                filtered.codes < vectorised_codes_end
            )
            for row in np.flatnonzero(is_rejected_later).tolist():
                if rejection := entry.plugin.filter(pod, self.table.nodes[row]):
                    filtered.reject_one(row, rejection)

    def _totals(self, pod: PodInfo, profile: Profile, rows: Ints) -> Ints:
        """Return the weighted sum of all plugins' scores. Kubernetes: `prioritizeNodes`."""
        totals = np.zeros(len(rows), np.int64)
        for scores, (_, weight) in zip(
            self._scores(pod, profile, rows), profile.scores, strict=True
        ):
            # Adding a 0 would waste time.
            is_zero_for_all = isinstance(scores, int) and scores == 0
            if not is_zero_for_all:
                totals += weight * scores
        return totals

    def _scores(self, pod: PodInfo, profile: Profile, rows: Ints) -> Iterator[Scores]:
        """Yield the scores of each plugin."""
        per_node_prescores = [plugin for plugin in profile.prescores if self._form(plugin) is None]
        needs_nodes = per_node_prescores or any(
            self._form(plugin) is None for plugin, _ in profile.scores
        )
        nodes = [self.table.nodes[row] for row in rows.tolist()] if needs_nodes else []
        for prescore in per_node_prescores:
            prescore.prescore(pod, nodes)
        for plugin, _ in profile.scores:
            if (form := self._form(plugin)) is not None:
                yield form.scores(pod, self.table, rows)
            else:
                scores = plugin.normalise({node.name: plugin.score(pod, node) for node in nodes})
                yield np.array([scores[node.name] for node in nodes], np.int64)

    def _vectorised_totals(self, pod: PodInfo, profile: Profile, rows: Ints) -> Ints:
        """Return the weighted sum of the vectorised scores only."""
        totals = np.zeros(len(rows), np.int64)
        for plugin, weight in profile.scores:
            form = self._form(plugin)
            if form is not None and not getattr(form, "scores_per_node", False):
                totals += weight * form.scores(pod, self.table, rows)
        return totals

    def _form(self, plugin: Any) -> Any:
        """Return the vectorised form of a plugin; None if it has none."""
        cached = self._forms.get(id(plugin))
        if cached is None:
            cached = self._forms[id(plugin)] = plugin, form_of(plugin)
        _, form = cached
        return form


def _first_rejection(
    pod: PodInfo, node: NodeInfo, per_node_filters: Sequence[_PerNodeFilter]
) -> Rejection | None:
    for entry in per_node_filters:
        if rejection := entry.plugin.filter(pod, node):
            return rejection
    return None
