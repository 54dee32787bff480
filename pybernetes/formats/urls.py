"""A `urlsplit` for URLs that clients send, which must not stay in memory."""

import urllib.parse
from collections.abc import Callable
from typing import Final

urlsplit: Final[Callable[[str], urllib.parse.SplitResult]] = getattr(
    urllib.parse.urlsplit, "__wrapped__", urllib.parse.urlsplit
)
"""The standard function without its cache, which keeps the last 128 URLs of any length."""
