"""Type aliases that the shim's modules share."""

from typing import Any

Spec = dict[str, Any]
"""A `spec.json`, a part of it, or a request."""
Streams = tuple[int, int, int]
"""The descriptors of a program's stdin, stdout and stderr."""
Mounted = tuple[str, str, str]
"""The path, file system type and options of a mount."""
Device = tuple[str, int, int]
"""The path, mode and number of a device."""
