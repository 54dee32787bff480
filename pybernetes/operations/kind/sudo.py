"""Runs `kind` as root for a user with passwordless sudo, who keeps the files that it writes."""

import os
import re
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from pybernetes import own_process
from pybernetes.client.kubeconfig import default_paths
from pybernetes.cluster.spec import ClusterError

VARIABLE = "PYBERNETES_KIND_SUDO"
_KEPT = re.compile(r"(PYBERNETES|KIND|DOCKER|SSL_CERT)_\w+|(?i:(https?|no)_proxy)|PYTHONPATH")
"""The variables that root gets. A CI job's others include its secrets."""


def is_needed() -> bool:
    return os.environ.get(VARIABLE) == "true" and os.geteuid() != 0


def run(argv: Sequence[str]) -> int:
    """Run a kind command as root, with root's home; return its exit code. Raises ClusterError."""
    kept = ",".join(filter(_KEPT.fullmatch, os.environ))
    settings = [f"KUBECONFIG={os.pathsep.join(map(str, default_paths()))}"]
    if libraries := os.environ.get("LD_LIBRARY_PATH"):  # Python may need it; sudo never sees it
        settings.append(f"LD_LIBRARY_PATH={libraries}")
    # sudo closes the descriptors of a shell's <(...)
    words = [re.sub(r"(^|=)/dev/fd/", rf"\1/proc/{os.getpid()}/fd/", each) for each in argv]
    sudo = ["sudo", "--non-interactive", "--set-home", f"--preserve-env={kept}", *settings]
    try:
        command = [*sudo, *own_process.command("pybernetes.__main__"), "kind", *words]
        return subprocess.run(command, check=False).returncode
    except FileNotFoundError as error:
        raise ClusterError(f"{VARIABLE} is true, but sudo is not installed") from error


@contextmanager
def creating_for_user(*paths: Path) -> Iterator[None]:
    """Give the user of `run` those of these trees, and of their parents, that the block creates."""
    missing = (each for path in paths for each in (path, *path.parents))
    new = {each for each in missing if not os.path.exists(each)}
    try:
        yield
    finally:
        if os.environ.get(VARIABLE) == "true" and os.geteuid() == 0 and "SUDO_UID" in os.environ:
            owner = int(os.environ["SUDO_UID"]), int(os.environ["SUDO_GID"])
            for top in (each.resolve() for each in new if each.parent not in new and each.exists()):
                for each in (top, *top.rglob("*")):
                    os.lchown(each, *owner)
