"""Notes what a real container could do but a traced one cannot, as lines in the file `refused`.

If the container then fails, the node agent or the builder shows these lines to the user.
"""

import errno

from .actions import failure

REFUSALS_MAX = 20


class Refusals:
    """One tracer's notes. Each is written once."""

    def __init__(self, scratch: bytes) -> None:
        self._path = scratch + b"/refused"
        self._noted: set[str] = set()

    def note(self, operation: str) -> None:
        """Note an operation, given as a noun phrase such as "a 32-bit program"."""
        if operation in self._noted or len(self._noted) >= REFUSALS_MAX:
            return
        self._noted.add(operation)
        with open(self._path, "a", errors="replace") as file:
            file.write(f"{operation}\n")

    def refuse(self, operation: str, error_number: int = errno.EPERM) -> OSError:
        """Note an operation, and return the exception that makes its call fail."""
        self.note(operation)
        return failure(error_number)
