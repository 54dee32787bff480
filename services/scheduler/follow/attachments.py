"""Watches CSINodes and attached volumes, which determine each node's volume limits."""

from pybernetes.api.storage_v1 import CSINode, VolumeAttachment
from pybernetes.client.informer import Informers

from ..core.attachments import Attachments
from ..core.framework import Change
from .wake import Wake

ATTACHMENTS = (CSINode, VolumeAttachment)


def follow_attachments(informers: Informers, attachments: Attachments, wake: Wake) -> None:
    """Sync `attachments` with the informers; call `wake` when a node may have more capacity."""

    def on_node(old: CSINode | None, new: CSINode | None) -> None:
        if new is not None:
            if attachments.set_limits(new):
                wake(frozenset({Change.ATTACHMENTS}))
        elif old is not None:
            attachments.remove_limits(old.metadata.name)

    def on_attachment(old: VolumeAttachment | None, new: VolumeAttachment | None) -> None:
        if new is not None:
            attachments.attach(new)
        elif old is not None:
            attachments.detach(old)
            wake(frozenset({Change.ATTACHMENTS}))

    informers.of(CSINode).add_handler(on_node)
    informers.of(VolumeAttachment).add_handler(on_attachment)
