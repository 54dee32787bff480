"""The backoff of a pod after a failed scheduling attempt."""

from pybernetes.primitives.backoff import doubled_s
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Backoff:
    """Exponential backoff that doubles with each attempt.

    Source: podInitialBackoffSeconds and podMaxBackoffSeconds of kube-scheduler. Differs: Kubernetes
    starts at 1 s, which is too long for a pod that waits for the first node.
    """

    initial_s: float = 0.2
    max_s: float = 10.0

    def after(self, attempts: int) -> float:
        """Return the backoff in seconds after this number of attempts."""
        return doubled_s(attempts - 1, initial_s=self.initial_s, max_s=self.max_s)


BACKOFF = Backoff()
"""The default backoff, unless the configuration file overrides it."""
