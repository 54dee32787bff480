"""How what decides asks for what only others know: it ends, and begins anew with their answer."""


class MissingInput(Exception):
    """Something that has to be fetched first."""

    async def fetch(self) -> None:
        """Ask for it, and remember the answer. Raises ApiError."""
        raise NotImplementedError
