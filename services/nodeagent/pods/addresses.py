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
        """The address that was assigned last. The search for a free one continues after it."""
        self._avoided: set[str] = set()
        """Free addresses that are assigned only when no other is left; see `avoid`."""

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
        """Skip the addresses in pods' statuses until all others have been used once.

        After a reboot, EndpointSlices list the pods' old addresses as ready for a while. Another
        pod with such an address would get their traffic. This does not apply to an address that
        its pod has kept across the agent's restart.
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
        # Otherwise this address would be reused before the avoided ones, which were freed earlier.
        if self._avoided:
            self._avoided.add(address)
        self.on_change()
