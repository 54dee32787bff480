"""Vectorised VolumeBinding."""

import numpy as np

from ..framework import PodInfo, Rejection
from ..plugins.volume_binding import NAME, VolumeBinding
from ..volumes import NO_VOLUME, NODE_CONFLICT
from .nodes import match_any_term
from .results import FilterResults
from .table import Ints, Scores, Table

_MISSING_VOLUME = Rejection(NAME, (NO_VOLUME,), is_final=True)
_AFFINITY_CONFLICT = Rejection(NAME, (NODE_CONFLICT,), is_final=True)


class VolumeBindingForm:
    """The vectorised form of VolumeBinding."""

    def __init__(self, plugin: VolumeBinding) -> None:
        self._plugin = plugin
        self._volumes = plugin.volumes

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Reject nodes outside a bound PV's node affinity; unbound PVCs are checked per node."""
        if not pod.claims:
            return True
        for volume in self._volumes.bound(pod.pod):
            if volume is None:
                filtered.reject(np.ones(len(table), np.bool_), _MISSING_VOLUME)
                break
            affinity = volume.spec.node_affinity
            if affinity is not None and affinity.required is not None:
                is_match = match_any_term(affinity.required.node_selector_terms, table)
                filtered.reject(~is_match, _AFFINITY_CONFLICT)
        return not self._volumes.has_unbound(pod.pod)

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score each node if the pod has unbound PVCs, for which the filter has found only few."""
        if not (pod.claims and self._volumes.has_unbound(pod.pod)):
            return 0
        return np.array([self._plugin.score(pod, table.nodes[x]) for x in rows.tolist()], np.int64)
