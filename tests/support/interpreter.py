"""Detects an unoptimised Python build, which needs 15 to 45 % more CPU for Pybernetes.

As a script it needs only the standard library, and prints the JSON description that
`tools/interpreter.py` reads.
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
    """Return a description of the interpreter build, for benchmark reports."""
    kind = "optimised" if is_optimised() else "built without --enable-optimizations"
    flags = str(sysconfig.get_config_var("PY_CFLAGS") or "")
    level = "".join(re.findall(r"-O\w+", flags)[-1:]) or "no -O"
    return f"{platform.python_implementation()} {platform.python_version()} ({kind}, {level})"


def is_optimised() -> bool:
    """Return whether the interpreter was built with profile-guided optimisation.

    Debian's build does not report it, but can be recognised: it is statically linked although it
    was configured as a shared library.
    """
    if "--enable-optimizations" in str(sysconfig.get_config_var("CONFIG_ARGS")):
        return True
    is_library = "libpython" in Path("/proc/self/maps").read_text()
    return bool(sysconfig.get_config_var("Py_ENABLE_SHARED")) and not is_library


def machine() -> str:
    """Return the benchmark header line: interpreter build, cores and load."""
    return f"{build()}, {os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}"


def main() -> None:
    """Print the properties that matter for creating a virtual environment."""
    info = {
        # A virtualenv links to this path, and other users may be unable to follow a link in a home.
        "executable": os.path.realpath(sys.executable),
        "version": sys.version_info[:2],
        "is_optimised": is_optimised(),
        "makes_environments": all(map(find_spec, ("venv", "ensurepip"))),
        "libc": platform.libc_ver(),
    }
    sys.stdout.write(json.dumps(info) + "\n")


if __name__ == "__main__":
    main()
