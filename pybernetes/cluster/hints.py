"""Adds --name or --data-dir to the `pybernetes` commands that a message advises.

Services and pure code do not know how the user selects their cluster. They write each command in
full, as in "run `pybernetes down`, then `pybernetes up`", and the code that shows the message calls
`for_cluster`. For a cluster named dev, that turns `pybernetes up` into `pybernetes up --name dev`.
It is applied to every ClusterError, every diagnosed problem and every check of `pybernetes doctor`.
"""

import os
import re
import shlex
from contextlib import suppress
from pathlib import Path

from . import data_dirs
from .spec import CLUSTERS, ClusterError

COMMANDS = (
    "up",
    "down",
    "status",
    "why",
    "doctor",
    "logs",
    "console",
    "env",
    "kubeconfig",
    "load",
    "images prune",
    "images remove",
    "images",
    "build",
    "save",
    "chaos kill",
    "chaos freeze",
    "chaos",
    "node stop",
    "node pause",
    "node isolate",
    "node heal",
    "node start",
    "node",
    "monitoring",
    "backup",
    "restore",
    "recover",
    "join",
    "leave",
    "remove",
    "install",
    "uninstall",
    "supervise",
    "rotate start",
    "rotate finish",
    "rotate",
    "token create",
    "token list",
    "token revoke",
    "token",
)
"""The commands that have --name and --data-dir; subcommands precede their parent."""

_COMMAND = (
    r"""(?<![-.\w])pybernetes[)"']* """  # the program, which may end a quoted path
    rf"(?>{'|'.join(COMMANDS)})(?![-/\w])"  # a whole command, without falling back to its parent
    r"(?! --name\b| --data-dir\b)"  # unless it selects a cluster already
    r"(?![^`\n]*` (there|on)\b)"  # or is meant for another machine
)


def flag_for(directory: Path) -> str:
    """Return the shell words that select a cluster; empty for the default cluster."""
    with suppress(ClusterError):  # the user has no home directory
        home = data_dirs.home()
        real = data_dirs.resolve(directory)
        if real == data_dirs.resolve(home):
            return ""
        if real.parent == data_dirs.resolve(home / CLUSTERS):
            return f"--name {shlex.quote(real.name)}"
    return f"--data-dir {shlex.quote(str(directory))}"


def with_flag(text: str, flag: str) -> str:
    """Insert a flag after the name of each command in a text.

    A command is left alone if it selects a cluster already. So is a command for another machine,
    which is recognized by a following "there" or "on", as in "run `pybernetes leave` there".
    """
    if not flag or "pybernetes" not in text:
        return text
    return re.sub(_COMMAND, lambda command: f"{command[0]} {flag}", text)


def for_cluster(text: str, directory: Path | None) -> str:
    """Return a message whose commands act on the cluster in a data directory, if there is one."""
    return with_flag(text, flag_for(directory)) if directory else text


def for_running_clusters(command: str) -> list[str]:
    """Return a command line for each running cluster of this user."""
    with suppress(ClusterError, OSError):  # the home directory is missing or unreadable
        return [
            f"pybernetes {command} {flag_for(cluster.directory) or f'--name {data_dirs.DEFAULT}'}"
            for cluster in data_dirs.find()
            if cluster.state in ("up", "unsupervised") and _is_own(cluster.directory)
        ]
    return []


def _is_own(directory: Path) -> bool:
    with suppress(FileNotFoundError):  # just deleted
        return data_dirs.is_in_scope(directory) and directory.stat().st_uid == os.geteuid()
    return False
