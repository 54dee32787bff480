"""An ordinary user with subordinate IDs, for tests that run as root. The host is not changed."""

import os
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster.networks import reserve
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save
from pybernetes.testing.ports import free_port

from .local_cluster import PYBERNETES, run
from .requirements import require

NOBODY = 65534
FIRST_ID = 700_000
ID_COUNT = 65_536
NETWORKS = range(12, 30, 2)
WITH_RANGES = 'for f in subuid subgid; do mount --bind "$0" /etc/$f || exit; done; exec "$@"'
NO_USER_NAMESPACES = (
    *("unshare", "--user", "--map-current-user", "--keep-caps", "sh", "-ec"),
    "echo 0 >/proc/sys/user/max_user_namespaces;"
    ' exec setpriv --inh-caps=-all --ambient-caps=-all "$@"',
    "sh",
)
"""Keeps the user's ID, so that commands outside of it reach the same cluster."""


def create(data_dir: Path, number: int, *, has_private_cluster_ips: bool = False) -> None:
    """Save a new cluster of NOBODY in 127.NUMBER/15, which no other takes while it is down.

    With `--pod-cidr` instead, its pods would keep loopback addresses.
    """
    pods = f"127.{number}.0.0/16"
    services = f"{10 if has_private_cluster_ips else 127}.{number + 1}.0.0/16"
    spec = ClusterSpec(data_dir, privileged=False, pod_cidr=pods, service_cidr=services)
    save(replace(spec, api_port=free_port()))
    for path in (data_dir, data_dir / "cluster.json") if os.geteuid() == 0 else ():
        os.chown(path, NOBODY, NOBODY)


def _reserve_networks(stack: ExitStack) -> int:
    for number in NETWORKS:
        with suppress(ClusterError):  # another test has it
            stack.enter_context(reserve("pod_cidr", f"test-{number}"))
            return number
    raise AssertionError("too many rootless users at once")


class RootlessUser:
    """Runs commands as that user. `pybernetes` finds its cluster in `home`."""

    def __init__(self, home: Path, networks: int) -> None:
        self.home = home
        self.networks = networks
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
            "setpriv",
            f"--reuid={NOBODY}",
            f"--regid={NOBODY}",
            "--clear-groups",
            "env",
            f"--chdir={self.home}",
            f"HOME={self.home}",
            f"XDG_STATE_HOME={self.home}",
            f"XDG_CACHE_HOME={self.home}/cache",
            "XDG_DATA_HOME=",
            "PYBERNETES_IMAGE_STORE=",  # the default: in the home directory
            f"PYBERNETES_DATA_DIR={self.home}/data",
            f"PYBERNETES_PROXY_RESOLV_CONF={os.devnull}",  # no query leaves the machine
        )

    def run(self, *arguments: str | Path) -> str:
        """Run `pybernetes`."""
        return run(self.program, *arguments, prefix=self.prefix)

    def up(self, *flags: str) -> str:
        """Start the cluster, which stops with this process."""
        if not (data_dir := self.home / "data").exists():
            on_loopback = {"--no-strict", "--rootless-network=host", "--runtime=fake"}.intersection(
                flags
            )
            create(data_dir, self.networks, has_private_cluster_ips=not on_loopback)
        return self.run("up", *flags, f"--owner={os.getpid()}")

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
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/tmp")))
        os.chown(home, NOBODY, NOBODY)
        user = RootlessUser(home, _reserve_networks(stack))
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
