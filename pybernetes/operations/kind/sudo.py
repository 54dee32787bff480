"""Reruns `pybernetes kind` as root through passwordless sudo, if PYBERNETES_KIND_SUDO is true.

Files that the command creates for the user, such as the kubeconfig, are given back to that user.
"""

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
"""The variables that are passed on to root. The others may include a CI job's secrets."""


def is_needed() -> bool:
    return os.environ.get(VARIABLE) == "true" and os.geteuid() != 0


def run(argv: Sequence[str]) -> int:
    """Run a kind command as root, with root's home; return its exit code. Raises ClusterError."""
    kept = ",".join(filter(_KEPT.fullmatch, os.environ))
    settings = [f"KUBECONFIG={os.pathsep.join(map(str, default_paths()))}"]
    # Python may need LD_LIBRARY_PATH. The loader hides it from setuid programs such as sudo, so
    # --preserve-env cannot pass it on.
    if libraries := os.environ.get("LD_LIBRARY_PATH"):
        settings.append(f"LD_LIBRARY_PATH={libraries}")
    # sudo closes the descriptors of a shell's <(...), so root reads them through this process:
    # `--config=/dev/fd/63` becomes `--config=/proc/PID/fd/63`.
    words = [re.sub(r"(^|=)/dev/fd/", rf"\1/proc/{os.getpid()}/fd/", word) for word in argv]
    sudo = ["sudo", "--non-interactive", "--set-home", f"--preserve-env={kept}", *settings]
    try:
        command = [*sudo, *own_process.command("pybernetes.__main__"), "kind", *words]
        return subprocess.run(command, check=False).returncode
    except FileNotFoundError as error:
        raise ClusterError(f"{VARIABLE} is true, but sudo is not installed") from error


@contextmanager
def creating_for_user(*paths: Path) -> Iterator[None]:
    """Under sudo, chown to the original user those paths and parents that the block creates."""
    candidates = (ancestor for path in paths for ancestor in (path, *path.parents))
    missing = {path for path in candidates if not os.path.exists(path)}
    try:
        yield
    finally:
        if os.environ.get(VARIABLE) == "true" and os.geteuid() == 0 and "SUDO_UID" in os.environ:
            uid = int(os.environ["SUDO_UID"])
            gid = int(os.environ["SUDO_GID"])
            for path in missing:
                is_topmost = path.parent not in missing
                if is_topmost and path.exists():
                    _chown_tree(path.resolve(), uid, gid)


def _chown_tree(top: Path, uid: int, gid: int) -> None:
    for path in (top, *top.rglob("*")):
        os.lchown(path, uid, gid)
