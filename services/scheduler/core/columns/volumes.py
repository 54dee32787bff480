"""Vectorised VolumeBinding."""

import numpy as np

from ..framework import PodInfo, Rejection
from ..plugins.volume_binding import NAME
from ..volumes import ELSEWHERE, NO_VOLUME, Volumes
from .nodes import meant_by_any
from .table import Table
from .verdicts import Refusals

_GONE = Rejection(NAME, (NO_VOLUME,), is_final=True)
_ELSEWHERE = Rejection(NAME, (ELSEWHERE,), is_final=True)


class VolumeBindingForm:
    """The vectorised form of VolumeBinding."""

    def __init__(self, volumes: Volumes) -> None:
        self._volumes = volumes

    def refuse(self, pod: PodInfo, table: Table, refusals: Refusals) -> bool:
        """Reject nodes outside a bound PV's node affinity; unbound PVCs are checked per node."""
        if not pod.claims:
            return True
        for volume in self._volumes.bound(pod.pod):
            if volume is None:
                refusals.refuse(np.ones(len(table), np.bool_), _GONE)
                return True
            affinity = volume.spec.node_affinity
            if affinity is not None and affinity.required is not None:
                here = meant_by_any(affinity.required.node_selector_terms, table)
                refusals.refuse(~here, _ELSEWHERE)
        return not self._volumes.has_unbound(pod.pod)
