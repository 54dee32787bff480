"""Detects an unoptimised Python build, which needs 15 to 45 % more CPU for our work.

Run by any interpreter, with nothing installed, it tells as JSON what `tools/interpreter.py` asks.
"""

import json
import os
import platform
import re
import sys
import sysconfig
from importlib.util import find_spec
from pathlib import Path


def build() -> str:
    """Return the interpreter in words, for those who compare figures."""
    kind = "optimised" if is_optimised() else "built without --enable-optimizations"
    flags = str(sysconfig.get_config_var("PY_CFLAGS") or "")
    level = "".join(re.findall(r"-O\w+", flags)[-1:]) or "no -O"
    return f"{platform.python_implementation()} {platform.python_version()} ({kind}, {level})"


def is_optimised() -> bool:
    """Return whether the interpreter was compiled by a profile of its own runs.

    Debian's does not say so: but it is no shared library, although it was configured as one.
    """
    if "--enable-optimizations" in str(sysconfig.get_config_var("CONFIG_ARGS")):
        return True
    is_library = "libpython" in Path("/proc/self/maps").read_text()
    return bool(sysconfig.get_config_var("Py_ENABLE_SHARED")) and not is_library


def machine() -> str:
    """Return what every benchmark says first: on what its figures were taken."""
    return f"{build()}, {os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}"


def main() -> None:
    """Print what there is to know when an environment is to be made."""
    found = {
        "executable": sys.executable,
        "version": sys.version_info[:2],
        "is_optimised": is_optimised(),
        "makes_environments": all(map(find_spec, ("venv", "ensurepip"))),
    }
    sys.stdout.write(json.dumps(found) + "\n")


if __name__ == "__main__":
    main()
