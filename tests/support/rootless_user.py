"""An ordinary user with subordinate IDs, for tests that run as root. The host is not changed."""

import os
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from pybernetes.cluster.ports import free_port
from pybernetes.cluster.spec import ClusterSpec, load

from .local_cluster import PYBERNETES, run
from .requirements import require

NOBODY = 65534
FIRST_ID, ID_COUNT = 700_000, 65_536
WITH_RANGES = 'for f in subuid subgid; do mount --bind "$0" /etc/$f || exit; done; exec "$@"'


class RootlessUser:
    """Runs commands as that user. `pybernetes` finds its cluster in `home`."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.program = PYBERNETES
        self.set_subordinate_ids(ID_COUNT)

    def set_subordinate_ids(self, count: int) -> None:
        """Give the user so many subordinate IDs."""
        (self.home / "ranges").write_text(f"{NOBODY}:{FIRST_ID}:{count}\n" if count else "")

    @property
    def prefix(self) -> Sequence[str]:
        """What precedes a command of this user."""
        return (
            *("unshare", "--mount", "sh", "-c", WITH_RANGES, str(self.home / "ranges")),
            *("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"),
            *("env", f"--chdir={self.home}", f"HOME={self.home}", f"XDG_STATE_HOME={self.home}"),
            f"XDG_CACHE_HOME={self.home}/cache",
            f"PYBERNETES_DATA_DIR={self.home}/data",
            f"PYBERNETES_PROXY_RESOLV_CONF={os.devnull}",  # no query leaves the machine
        )

    def run(self, *arguments: str | Path) -> str:
        """Run `pybernetes`."""
        return run(*self.prefix, self.program, *arguments)

    def up(self, *flags: str) -> str:
        """Start the cluster, which stops with this process."""
        port = () if (self.home / "data").exists() else (f"--api-port={free_port()}",)
        return self.run("up", *flags, *port, f"--owner={os.getpid()}")

    def load(self, archive: bytes) -> None:
        """Load an image."""
        (path := self.home / "image.tar").write_bytes(archive)
        self.run("load", path)
        path.unlink()

    @property
    def spec(self) -> ClusterSpec:
        spec = load(self.home / "data")
        assert spec is not None
        return spec


@contextmanager
def rootless_user() -> Iterator[RootlessUser]:
    """Yield a user with an empty home. Afterwards, `down --purge` must remove the cluster."""
    require("root", "setpriv", "newuidmap", "user-namespaces")
    home = Path(tempfile.mkdtemp(dir="/tmp"))
    try:
        os.chown(home, NOBODY, NOBODY)
        user = RootlessUser(home)
        try:
            run(*user.prefix, "test", "-r", __file__, "-a", "-x", os.path.realpath(PYBERNETES))
        except AssertionError:
            pytest.skip("an ordinary user cannot read this checkout")
        try:
            yield user
        finally:
            if (home / "data").exists():
                user.run("down", "--purge")
        assert not (home / "data").exists()
    finally:
        shutil.rmtree(home)
