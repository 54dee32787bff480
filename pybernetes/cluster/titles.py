"""The titles of a cluster's processes, by which they are found without pid files. Pure.

    pybernetes supervise --data-dir DIRECTORY
    pybernetes-PROGRAM "DIRECTORY" ARGUMENT...

The quotes are JSON's. They tell where the path ends, even if it has spaces or the title is cut off.
"""

import json
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from pybernetes.linux.process_table import CUT_OFF

SUPERVISOR: Final = "pybernetes"
"""The program of a supervisor."""
HOLDER: Final = "pybernetes-network"
"""The program of a rootless cluster's holder. Its argument is the host's network namespace."""
SHIM: Final = "shim"
"""The program of shims and their fork server, whose command lines `engine/client.py` describes."""
_SHIM_DIRECTORY: Final = re.compile(r"(/.*)/nodes/node-\d+/pods(/.*)?", re.DOTALL)
_SUPERVISE: Final = "pybernetes supervise --data-dir "
_TITLE: Final = re.compile(r'(pybernetes-[a-z-]+) ("/(?:[^"\\]|\\.)*") ?(.*)', re.DOTALL)
_OLD_TITLES: Final = (
    re.compile(rf"({HOLDER}) (/.*)"),
    re.compile(r"(pybernetes-[a-z-]+) --.* --tls-ca=(/.*?)/pki(?:/etcd)?/ca\.crt --tls-cert=.*"),
)
"""The titles of release 0.5.0 and earlier. A holder keeps running through an upgrade."""


class Title(NamedTuple):
    """What a title says."""

    program: str
    data_dir: Path
    arguments: str = ""


def of_supervisor(data_dir: Path) -> str:
    """Return the title of a cluster's supervisor."""
    return f"{_SUPERVISE}{data_dir}"


def of(program: str, data_dir: Path, arguments: Iterable[str] = ()) -> str:
    """Return the title of any process of a cluster but its supervisor."""
    quoted_dir = json.dumps(str(data_dir), ensure_ascii=False)
    return " ".join((program, quoted_dir, *arguments))


def in_command(arguments: Sequence[str]) -> Title | None:
    """Return what a command line says, if it is that of one of our processes."""
    match arguments:
        case [title] | [_, *_, "pybernetes.cluster.forks", title]:  # the latter on macOS
            return parse(title)
        case [_, "-I", "-S", script, _, directory, *_] if script.endswith("/shim/main.py"):
            match = _SHIM_DIRECTORY.fullmatch(directory)
            return Title(SHIM, Path(match[1])) if match else None
    return None


def parse(text: str) -> Title | None:
    """Return what a title says; None if it is not one of ours."""
    if text.startswith(f"{_SUPERVISE}/"):
        if text.endswith(CUT_OFF):  # the rest may be the path of another cluster
            return None
        return Title(SUPERVISOR, Path(text.removeprefix(_SUPERVISE)))
    for pattern in _OLD_TITLES:
        if match := pattern.fullmatch(text):
            return Title(match[1], Path(match[2]))
    match = _TITLE.fullmatch(text)
    if match is None:
        return None
    program, quoted_dir, arguments = match.groups()
    try:
        return Title(program, Path(json.loads(quoted_dir)), arguments)
    except ValueError:
        return None
