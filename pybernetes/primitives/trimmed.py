"""Trims the spare capacity of long-lived bytes objects."""


def trimmed(raw: bytes) -> bytes:
    """Return a copy without spare capacity: orjson's output uses up to ten times its length."""
    return b"".join((raw, b""))
