"""The AppArmor profile that lets Pybernetes create user namespaces, which Ubuntu restricts.

It attaches to the `pybernetes` script, and child processes inherit it. A virtualenv's interpreter
will not do: AppArmor resolves symlinks, so the profile would apply to every Python program.
"""

import os
import re
import zlib
from typing import Final

from pybernetes.formats.apparmor_profiles import CONTAINERS_COMMAND, DIRECTORY, install_command

ABI: Final = "abi/4.0"
"""The first policy version that has the rule `userns`."""


def supports_profile() -> bool:
    """Return whether AppArmor is new enough for the `userns` rule that the profile uses."""
    return os.path.exists(f"{DIRECTORY}/{ABI}")


def file_for(script: str) -> str:
    """Return the file for the profile of a script's real path."""
    return f"{DIRECTORY}/pybernetes-{zlib.crc32(os.fsencode(script)):08x}"


def command_for(script: str) -> str:
    """Return the shell command that installs the profiles of a script's real path and of pods."""
    file = file_for(script)
    # Write special characters as octal escapes, so that neither AppArmor (globs, variables) nor the
    # shell (quotes) interprets them.
    path = re.sub(rb"[^\w./-]", _octal_escape, os.fsencode(script)).decode()
    # Two profiles for one path cancel each other, and our GitHub Action may have loaded one that is
    # named after the path. Using the same name, `profile PATH`, replaces it. A name cannot have
    # escapes, so a path with escapes uses the form `profile NAME PATH` instead.
    head = path if path == script else f"{os.path.basename(file)} {path}"
    profile = f"abi <{ABI}>, profile {head} flags=(unconfined) {{ userns, }}"
    return f"{install_command(profile, file)} && {CONTAINERS_COMMAND}"


def _octal_escape(match: re.Match[bytes]) -> bytes:
    return rb"\%03o" % ord(match.group())
