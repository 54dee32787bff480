"""The controllers of this package, by name."""

from ..parts import ControllerFactories
from .attachment import attacher
from .binder import binder
from .ephemeral import ephemeral_volumes
from .expansion import expander
from .protection import attributes_protection, claim_protection, volume_protection
from .snapshot_trigger import SnapshotTrigger

LOOPS: ControllerFactories = {
    "persistentvolume-binder": binder,
    "persistentvolume-attach-detach": attacher,
    "persistentvolume-expander": expander,
    "persistentvolumeclaim-protection": claim_protection,
    "persistentvolume-protection": volume_protection,
    "volumeattributesclass-protection": attributes_protection,
    "ephemeral-volume": ephemeral_volumes,
    "local-snapshot": lambda context, _: SnapshotTrigger(context),
}
