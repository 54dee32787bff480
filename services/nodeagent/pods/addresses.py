"""Tracks the IP addresses of this node's pods; rebuilt from the runtime at each start."""

from collections.abc import Callable, Iterable, Mapping

from ..core.node.addresses import next_free


class AddressPool:
    """The addresses of one node's pods."""

    def __init__(self, cidr: str) -> None:
        self.is_restored = False
        """Whether the addresses of pre-existing pods have been restored."""
        self.on_change: Callable[[], None] = lambda: None
        self._cidr = cidr
        self._by_pod: dict[str, str] = {}
        self._last: str | None = None
        self._avoided: set[str] = set()

    @property
    def by_pod(self) -> Mapping[str, str]:
        """The address of each pod, by its uid."""
        return self._by_pod

    def take(self, uid: str) -> str:
        """Return the pod's address, a new one if it has none; LookupError when none is left."""
        if uid not in self._by_pod:
            self._last = self._by_pod[uid] = self._next_free()
            self.on_change()
        return self._by_pod[uid]

    def _next_free(self) -> str:
        used = set(self._by_pod.values())
        try:
            return next_free(self._cidr, used | self._avoided, self._last)
        except LookupError:
            self._avoided.clear()  # every other address has had its turn
            return next_free(self._cidr, used, self._last)

    def avoid(self, published: Iterable[str]) -> None:
        """Skip these addresses until all others have been used once.

        An address that a pod has kept across the restart is not skipped after its release.

        After a reboot, EndpointSlices list the pods' old addresses as ready for a while. Another
        pod with such an address would get their traffic.
        """
        self._avoided = set(published) - set(self._by_pod.values())

    def restore(self, uid: str, address: str) -> None:
        """Restore the address of a pod that predates this agent process."""
        self._by_pod[uid] = address
        self._last = address

    def finish_restore(self) -> None:
        """Mark the restore as complete."""
        self.is_restored = True
        self.on_change()

    def release(self, uid: str) -> None:
        """Free the address of a removed pod."""
        address = self._by_pod.pop(uid, None)
        if address is None:
            return
        if self._avoided:  # otherwise it would be reused before those, which have been free longer
            self._avoided.add(address)
        self.on_change()
