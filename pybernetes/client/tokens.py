"""A client's bearer token, which may be in a file that is replaced while the client runs."""

from contextlib import suppress
from pathlib import Path
from time import monotonic

REREAD_S = 1.0


class Token:
    """A bearer token. Its `repr` does not reveal it."""

    def __init__(self, source: str | Path) -> None:
        """Take a token, or the file that holds one. Raises OSError, ValueError."""
        self._source = source
        self._value = self._read()
        self._read_at_s = monotonic()

    def header(self) -> str:
        """Return the Authorization header. While the file is unusable, the last token is used."""
        if isinstance(self._source, Path) and monotonic() - self._read_at_s >= REREAD_S:
            self._read_at_s = monotonic()
            with suppress(OSError, ValueError):
                self._value = self._read()
        return f"Bearer {self._value}"

    def _read(self) -> str:
        source = self._source
        text = source.read_text(errors="replace") if isinstance(source, Path) else source
        text = text.strip()
        if not (text and text.isascii() and text.isprintable()):
            raise ValueError("a token must be one line of printable ASCII characters")
        return text
