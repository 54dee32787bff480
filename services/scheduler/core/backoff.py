"""The backoff of a pod after a failed scheduling attempt."""

from pybernetes.machinery.backoff import doubled_s
from pybernetes.machinery.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Backoff:
    """Twice as long after each attempt.

    Source: podInitialBackoffSeconds and podMaxBackoffSeconds of kube-scheduler. Differs: Kubernetes
    begins with 1 s; a pod that waits for its first node should not.
    """

    initial_s: float = 0.2
    max_s: float = 10.0

    def after(self, attempts: int) -> float:
        """Return the seconds to wait after so many attempts."""
        return doubled_s(attempts - 1, initial_s=self.initial_s, max_s=self.max_s)


BACKOFF = Backoff()
"""Unless a file says otherwise."""
