"""Groups the nodes that are equivalent for a plugin, and calls it once for each group."""

from collections import OrderedDict
from collections.abc import Hashable
from typing import Any

import numpy as np

from pybernetes.machinery.dataclass import dataclass

from ..framework import Change, NodeInfo, PodInfo, Rejection
from ..optional_methods import ByKind
from .table import Codes, Ints, Table
from .verdicts import Refusals

QUESTIONS_MAX = 200
"""The number of pod keys whose results are cached per plugin."""

_UNKNOWN = -1

_PODS = frozenset({Change.POD_ADDED, Change.POD_CHANGED, Change.POD_REMOVED})


@dataclass(slots=True)
class _Answers:
    """A plugin's cached results for one pod key, by node group."""

    codes: Codes
    values: Ints
    reasons: list[Rejection | None]


class Kinds:
    """The vectorised form of any `ByKind` plugin."""

    def __init__(self, plugin: ByKind) -> None:
        self._plugin: Any = plugin  # a Filter, a Score, or both
        self._with_pods = bool(plugin.wakes_on & _PODS)
        self._refused: OrderedDict[Hashable, _Answers] = OrderedDict()
        self._scored: OrderedDict[Hashable, _Answers] = OrderedDict()

    def refuse(self, pod: PodInfo, table: Table, refusals: Refusals) -> bool:
        """Reject nodes, calling the filter once per group."""
        question = self._plugin.question(pod)
        if question is not None:

            def ask(node: NodeInfo) -> int:
                if (why := self._plugin.filter(pod, node)) is None:
                    return 0
                answers.reasons.append(why)
                return len(answers.reasons) - 1

            kinds, answers = self._answers(question, table, self._refused)
            refusals.refuse_each(_ask(kinds, answers, table, ask), answers.reasons)
        return True

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Ints:
        """Score nodes, calling the plugin once per group."""
        kinds, answers = self._answers(self._plugin.question(pod), table, self._scored)
        raw = _ask(kinds, answers, table, lambda node: self._plugin.score(pod, node))[rows]
        distinct, places = np.unique(raw, return_inverse=True) if np.ptp(raw) else (raw[:1], 0)
        common = self._plugin.normalise({str(score): score for score in distinct.tolist()})
        scores = np.array([common[str(score)] for score in distinct.tolist()], np.int64)
        return np.broadcast_to(scores[places], len(rows))

    def _answers(
        self, question: Hashable, table: Table, known: OrderedDict[Hashable, _Answers]
    ) -> tuple[Ints, _Answers]:
        """Return each node's group, and the cached results for a pod key."""
        kinds, codes = table.coded(self, self._plugin.kind, with_pods=self._with_pods)
        answers = known.get(question)
        if answers is None or answers.codes is not codes:
            answers = known[question] = _Answers(codes, np.zeros(0, np.int64), [None])
            if len(known) > QUESTIONS_MAX:
                known.popitem(last=False)
        known.move_to_end(question)
        if len(answers.values) < len(codes):
            new = np.full(2 * len(codes) - len(answers.values), _UNKNOWN, np.int64)
            answers.values = np.concatenate((answers.values, new))
        return kinds, answers


def _ask(kinds: Ints, answers: _Answers, table: Table, ask: Any) -> Ints:
    """Return the result for each node, evaluating groups that are not cached yet."""
    found: Ints = answers.values[kinds]
    unknown = np.flatnonzero(found == _UNKNOWN)
    if len(unknown):
        new, first = np.unique(kinds[unknown], return_index=True)
        for kind, place in zip(new.tolist(), first.tolist(), strict=True):
            answers.values[kind] = ask(table.nodes[unknown[place]])
        found = answers.values[kinds]
    return found
