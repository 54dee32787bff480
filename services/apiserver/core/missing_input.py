"""The exception with which a pure decision asks for data that needs I/O.

The caller catches it, awaits `fetch`, and runs the decision again.
"""


class MissingInput(Exception):
    """Raised when data must be fetched before a decision can be made."""

    async def fetch(self) -> None:
        """Fetch and cache the data. Raises ApiError."""
        raise NotImplementedError
