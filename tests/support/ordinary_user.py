"""Runs a command in the checkout as an ordinary user, without a route out. Needs root.

    python -m tests.support.ordinary_user make test

The user owns a copy of the checkout. The copy is mounted at the checkout's path, because `.venv`
has absolute paths. All mounts are in a private namespace, so no permission on the host changes.
The reports that the command writes to `dist/` are copied back.
"""

import os
import shutil
import stat
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from pybernetes.linux.mounting import MS, mount, opened
from pybernetes.linux.temporary import temporary_directory

from .paths import ROOT
from .rootless_user import NOBODY
from .suite.namespaces import leave_host

CANNOT_SWITCH_USER = 77
"""The exit code if this host cannot set up the user. The command has not run then."""
PROBE = ("sh", "-c", "git log -1 && make clients")
"""Succeeds if the user can run git, make, Python, kubectl and helm."""
TMP = Path("/tmp")
"""Unlike root's $TMPDIR, this directory is open to all users."""
REPORTS = ("junit-quick.xml", "durations.json")
KEPT_VARIABLES = ("CI", "LANG", "LC_ALL", "LD_LIBRARY_PATH", "TERM")
"""Other variables may name files that only root can read."""


def main(command: Sequence[str]) -> int:
    """Return the command's exit code, or CANNOT_SWITCH_USER."""
    os.umask(0o022)
    (ROOT / "dist").mkdir(exist_ok=True)
    with temporary_directory(parent=TMP) as scratch, opened(ROOT / "dist") as original_dist:
        try:
            env = set_up_user(scratch)
            run_as_user(PROBE, env, is_quiet=True).check_returncode()
        except (OSError, subprocess.CalledProcessError) as error:
            print(f"Cannot run as an ordinary user: {error}", file=sys.stderr)
            return CANNOT_SWITCH_USER
        exit_code = run_as_user(command, env).returncode
        for name in REPORTS:
            if (ROOT / "dist" / name).exists():
                shutil.copyfile(ROOT / "dist" / name, Path(original_dist, name))
        return exit_code


def set_up_user(scratch: Path) -> dict[str, str]:
    """Move this process to the user's mounts and network, and return the user's environment."""
    leave_host()
    home = scratch / "home"
    home.mkdir()
    checkout = scratch / "checkout"
    subprocess.run(["cp", "--archive", ROOT, checkout], check=True)
    subprocess.run(["chown", "--recursive", f"{NOBODY}:{NOBODY}", scratch], check=True)

    python = Path(sys.base_prefix)
    # `make clients` links to programs that it finds on the PATH.
    clients = [link.resolve().parent for link in ROOT.glob(".clients/bin/*") if link.is_symlink()]
    sources = {directory: directory for directory in (python, python.resolve(), *clients)}
    make_reachable({**sources, ROOT: checkout})

    env = {name: os.environ[name] for name in KEPT_VARIABLES if name in os.environ}
    # With a closed directory on the PATH, a missing program would raise PermissionError.
    path = [entry for entry in os.get_exec_path() if closed_parent(Path(entry, "program")) is None]
    return {**env, "HOME": str(home), "PATH": os.pathsep.join(path)}


def make_reachable(sources: Mapping[Path, Path]) -> None:
    """Show each source directory at its key, where all users can reach it.

    A closed parent, such as /root, is covered with an empty tmpfs, which hides its other files.
    """
    with ExitStack() as stack:
        # Opened first, because a tmpfs may hide them.
        aliases = {path: stack.enter_context(opened(source)) for path, source in sources.items()}
        for path, alias in sorted(aliases.items()):
            if parent := closed_parent(path):
                mount("tmpfs", parent, "tmpfs", options="mode=755")
            path.mkdir(parents=True, exist_ok=True)
            if not path.samefile(alias):
                mount(alias, path, flags=MS.BIND | MS.REC)


def closed_parent(path: Path) -> Path | None:
    """Return the topmost directory above a path that other users cannot enter, if any."""
    for parent in reversed(path.parents):
        if parent.exists() and not parent.stat().st_mode & stat.S_IXOTH:
            return parent
    return None


def run_as_user(
    command: Sequence[str], env: Mapping[str, str], *, is_quiet: bool = False
) -> subprocess.CompletedProcess[bytes]:
    """Run a command in the user's checkout. `is_quiet` discards its stdout."""
    return subprocess.run(
        command,
        cwd=ROOT,
        env=env,
        user=NOBODY,
        group=NOBODY,
        extra_groups=[],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL if is_quiet else None,
        check=False,
    )


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
