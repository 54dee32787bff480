"""Chooses the AppArmor profile of a container that names none.

`formats/apparmor_profiles.py` says why a container needs one.
"""

import shutil
import subprocess
from collections.abc import Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import Final

from pybernetes.formats.apparmor_profiles import CONTAINERS, CONTAINERS_PROFILE, ENGINES_PROFILES
from pybernetes.linux.apparmor_labels import can_enter
from pybernetes.linux.files import read_if_present
from pybernetes.logs import get_logger

from ..spec import STANDARD_PATH
from .privileges import is_host_root
from .restrictions import APPARMOR_ENABLED

LOADED_PROFILES: Final = Path("/sys/kernel/security/apparmor/policy/profiles")
"""The kernel shows each profile as a directory here, which any user may read."""
LOAD_TIMEOUT_S: Final = 60

log = get_logger("apparmor")


@cache
def is_enabled() -> bool:
    return read_if_present(APPARMOR_ENABLED) == "Y"


def engines_profile() -> str:
    """Return Docker's or containerd's default profile; empty if neither can be applied."""
    return next(filter(can_enter, ENGINES_PROFILES), "")


def default_profile() -> str:
    """Return our profile, which root loads if necessary, or else another engine's. Blocks.

    The result is empty if none can be applied.
    """
    if not is_enabled():
        return ""
    if is_host_root() and not can_enter(CONTAINERS):
        _load_own_profile()
    return CONTAINERS if can_enter(CONTAINERS) else engines_profile()


def _load_own_profile() -> None:
    parser = shutil.which("apparmor_parser", path=STANDARD_PATH)
    if parser is None or not LOADED_PROFILES.is_dir():  # as inside a container
        return
    command = (parser, "--replace", "--skip-cache")
    try:
        subprocess.run(
            command,
            input=CONTAINERS_PROFILE,
            capture_output=True,
            text=True,
            timeout=LOAD_TIMEOUT_S,
            check=True,
        )
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
        log.warning("cannot load the profile for containers", why=str(error.stderr or error))


def attaching_profiles() -> Iterator[tuple[str, Sequence[str]]]:
    """Yield each enforced profile of the host that attaches by path, with its likely paths."""
    for directory in sorted(LOADED_PROFILES.glob("*")):
        if read_if_present(f"{directory}/mode") != "enforce":
            continue
        name = read_if_present(f"{directory}/name")
        attachment = read_if_present(f"{directory}/attach")
        if attachment.startswith("/"):
            yield name, [attachment]
        elif attachment == "<unknown>":
            # The kernel has only a compiled pattern, but a profile is named after its program.
            program = name.rpartition("/")[2]
            yield name, [f"{each}/{program}" for each in STANDARD_PATH.split(":")]
