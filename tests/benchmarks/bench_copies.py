"""A copy of a prepared cluster beside preparing it again, and the memory and pause of a save.

Run as root: .venv/bin/python tests/benchmarks/bench_copies.py [--rounds N]
The clusters are rootless. docs/performance-methods.md has the method.
"""

import argparse
import itertools
import os
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from threading import Event

from results import record_cluster

from tests.support import interpreter
from tests.support.local_cluster import memory_mib
from tests.support.prepared_cluster import ORDERS, PreparedCluster, started, write_images
from tests.support.rootless_user import NOBODY, RootlessUser, rootless_user
from tests.support.waiting import until

SAMPLE_S = 0.05
GROWTH = 10
STORES = ("images in the store", "empty image store")


def answers(cluster: PreparedCluster) -> None:
    query = "select max(id) from orders"
    until(lambda: cluster.query(query), str(ORDERS), ignoring=(AssertionError,))


def install_s(user: RootlessUser, images: list[Path]) -> float:
    started_s = time.monotonic()
    with started(user, "installed") as cluster:
        cluster.install(images)
        answers(cluster)
        return time.monotonic() - started_s


def copy_s(user: RootlessUser, file: Path) -> float:
    started_s = time.monotonic()
    with started(user, "copy", f"--from={file}") as cluster:
        answers(cluster)
        return time.monotonic() - started_s


def compare(user: RootlessUser, images: list[Path], file: Path, rounds: int) -> None:
    """`user` has the images already. Each start with an empty store has a new home."""
    for store in STORES:
        copies_s = []
        installs_s = []
        for _ in range(rounds):
            with ExitStack() as stack:
                one, other = (
                    user if store == STORES[0] else stack.enter_context(rootless_user())
                    for _ in range(2)
                )
                copies_s.append(copy_s(one, file))
                installs_s.append(install_s(other, images))
        record_cluster(
            f"copy: first query, {store}", "s", copies_s, installs_s, peer="install and seed"
        )


def user_memory_mib(user: RootlessUser) -> float:
    """Return the PSS of the processes that have the user's home. Containers have their own."""
    total_mib = 0.0
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError, ValueError):  # it has exited
            if f"HOME={user.home}\0".encode() in Path("/proc", pid, "environ").read_bytes():
                total_mib += memory_mib(int(pid))
    return total_mib


@contextmanager
def peak_memory(user: RootlessUser, title: str) -> Iterator[None]:
    """Record by how much the block raises the memory of the user's processes, at most."""
    before_mib = user_memory_mib(user)
    is_done = Event()

    def peak_mib() -> float:
        return max(user_memory_mib(user) for _ in iter(lambda: is_done.wait(SAMPLE_S), True))

    with ThreadPoolExecutor(1) as pool:
        peak = pool.submit(peak_mib)
        try:
            yield
        finally:
            is_done.set()
    record_cluster(title, "MiB", [peak.result() - before_mib])


def in_volume(cluster: PreparedCluster, script: str) -> str:
    return cluster.kubectl("exec", "postgres-0", "--", "sh", "-ec", f"cd /data; {script}")


def stream(user: RootlessUser, cluster: PreparedCluster, size: str) -> None:
    save = ("save", "streamed.tar", f"--name={cluster.name}")
    volume_gb = int(in_volume(cluster, "busybox du -sk .").split()[0]) * 1024 / 1e9
    record_cluster(f"copy: volume size, {size}", "GB", [volume_gb])
    with peak_memory(user, f"copy: peak memory of save, {size}"):
        user.run(*save)
    with ExitStack() as stack, peak_memory(user, f"copy: peak memory of up --from, {size}"):
        answers(stack.enter_context(started(user, "copy", "--from=streamed.tar")))
    with cluster.taking_writes() as acknowledged_s:
        user.run(*save)
        saved_s = time.monotonic()
        until(lambda: acknowledged_s[-1] > saved_s)
    pause_s = max(after - before for before, after in itertools.pairwise(acknowledged_s))
    record_cluster(f"copy: pause of writes, {size}", "s/GB", [pause_s / volume_gb])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    rounds = parser.parse_args().rounds
    print(interpreter.machine())
    with rootless_user() as user, tempfile.TemporaryDirectory(dir="/tmp") as directory:
        os.chown(directory, NOBODY, NOBODY)
        os.environ["KUBECACHEDIR"] = f"{directory}/kubectl"
        images = write_images(Path(directory))
        file = Path(directory, "prepared.tar")
        with started(user, "original") as original:
            original.install(images)
            user.run("save", file, "--name=original")
            stream(user, original, "the database")
            in_volume(
                original, f"for n in $(busybox seq 2 {GROWTH}); do busybox cp -a postgres $n; done"
            )
            os.sync()
            stream(user, original, f"{GROWTH} times the database")
        os.sync()
        compare(user, images, file, rounds)


if __name__ == "__main__":
    main()
