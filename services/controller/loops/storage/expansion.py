"""The volume expansion controller."""

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.client.kinds import Key, key_of

from ...config import Config
from ...core.storage import expansion
from ..parts import ControllerContext, Loop


def expander(context: ControllerContext, _: Config) -> Loop:
    """Expand bound PVCs to their requested size."""
    claims = context.caches.of(PersistentVolumeClaim)
    volumes = context.caches.of(PersistentVolume)

    async def observe(key: Key) -> expansion.Observed | None:
        claim = claims.get(*key)
        volume = None if claim is None else volumes.get("", claim.spec.volume_name)
        return None if claim is None or volume is None else expansion.Observed(claim, volume)

    controller = context.controller(
        "persistentvolume-expander",
        observe=observe,
        reconcile=expansion.reconcile,
        keys=lambda: [key_of(claim) for claim in claims.list() if expansion.needs_expansion(claim)],
        needs=(claims, volumes),
        component="volume_expand",
    )

    def claim_changed(old: PersistentVolumeClaim | None, new: PersistentVolumeClaim | None) -> None:
        if new is not None and expansion.needs_expansion(new):
            controller.queue.add(key_of(new))

    claims.add_handler(claim_changed)
    return controller
