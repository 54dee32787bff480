"""A stand-in that an asyncio protocol keeps in place of its transport, once that is closed.

A cancelled handler's traceback is often in a reference cycle. If that referred to the real
transport, its TLS buffers, from 256 KiB to megabytes, would stay until a garbage collection.
"""

import asyncio
from typing import Any, Final


class _Closed(asyncio.Transport):
    """Behaves like any closed transport."""

    def is_closing(self) -> bool:
        return True

    def write(self, data: Any) -> None:
        """Discard the data."""

    def close(self) -> None:
        """Do nothing."""

    abort = close


CLOSED: Final[asyncio.Transport] = _Closed()
