"""The exception with which a pure decision requests data; it is rerun after the fetch."""


class MissingInput(Exception):
    """Something that has to be fetched first."""

    async def fetch(self) -> None:
        """Ask for it, and remember the answer. Raises ApiError."""
        raise NotImplementedError
