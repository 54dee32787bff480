"""The exception with which a pure decision requests data; it is rerun after the fetch."""


class MissingInput(Exception):
    """Raised when data must be fetched before a decision can be made."""

    async def fetch(self) -> None:
        """Fetch and cache the data. Raises ApiError."""
        raise NotImplementedError
