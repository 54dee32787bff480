"""Detects whether the agent has real root privileges, and not just uid 0 (rootless)."""

import os
from functools import lru_cache
from pathlib import Path
from typing import Final

CAP_SYS_ADMIN: Final = 1 << 21
"""Who has it may mount."""


@lru_cache(maxsize=1)
def is_root() -> bool:
    """Say whether we may mount, and give files to others."""
    rights = Path("/proc/self/status").read_text().partition("CapEff:")[2].split()[0]
    return os.geteuid() == 0 and bool(int(rights, 16) & CAP_SYS_ADMIN)
