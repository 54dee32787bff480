"""Starts the snapshot controller when the snapshot CRDs appear."""

import asyncio
from typing import TYPE_CHECKING, Final

from pybernetes.contracts.local_volumes import SNAPSHOT_GROUP
from pybernetes.machinery.resource import Resource

from ...core.actions import Object
from ..parts import ControllerContext

if TYPE_CHECKING:
    from .snapshots import Snapshots

CRDS: Final = Resource(
    "apiextensions.k8s.io",
    "v1",
    "CustomResourceDefinition",
    "customresourcedefinitions",
    namespaced=False,
)


class SnapshotTrigger:
    """Stands in for the snapshot controller, and imports it when a VolumeSnapshot CRD appears.

    Waiting costs nothing, because the garbage collector already watches CRDs.
    """

    def __init__(self, context: ControllerContext) -> None:
        self._context = context
        self._snapshots: Snapshots | None = None
        self._is_needed = asyncio.Event()
        context.caches.of_resource(CRDS).add_handler(self._crd_changed)

    async def run(self, workers: int) -> None:
        """Wait for the first snapshot CRD, then run the controller until cancelled."""
        await self._is_needed.wait()
        assert self._snapshots is not None
        await self._snapshots.controller.run(workers)

    def _crd_changed(self, old: Object | None, new: Object | None) -> None:
        crd = new or old
        assert crd is not None
        plural, _, group = crd.metadata.name.partition(".")
        is_added_or_deleted = old is None or new is None
        if group == SNAPSHOT_GROUP and is_added_or_deleted:
            from .snapshots import Snapshots

            self._snapshots = self._snapshots or Snapshots(self._context)
            # Start watching the resource of a new CRD, or stop watching that of a deleted one.
            self._snapshots.watch(plural, exists=new is not None)
            self._is_needed.set()
