"""Trims the spare capacity of long-lived bytes objects."""


def trimmed(raw: bytes) -> bytes:
    """Return a copy without spare capacity: orjson's output uses up to ten times its length."""
    # `bytes(raw)`, a full slice and a join of one item would all return the same object.
    return b"".join((raw, b""))
