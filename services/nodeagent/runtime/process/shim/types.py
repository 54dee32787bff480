"""Type aliases that the shim's modules share."""

from typing import Any

Spec = dict[str, Any]
"""A `spec.json`, a part of it, or a request."""
Streams = tuple[int, int, int]
"""What a program gets for its input, output and errors."""
Mounted = tuple[str, str, str]
"""Path, kind and options of a mount."""
Device = tuple[str, int, int]
"""Path, kind and number of a device."""
