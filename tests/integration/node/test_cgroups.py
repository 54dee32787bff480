"""Real cgroups: create, join, read usage, and remove together with their processes."""

import os
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.linux import mounting
from pybernetes.services.nodeagent.cgroups import leftovers
from pybernetes.services.nodeagent.cgroups.hierarchy import (
    V2,
    Hierarchy,
    Mount,
    Unavailable,
    find,
)
from pybernetes.services.nodeagent.core.resources.groups import PODS, Values

MOUNTS = Path("/proc/self/mountinfo")
FORKS = "while :; do sh -c 'while :; do :; done' & sleep 0.01; done"


def cgroup_v2() -> Hierarchy:
    """Return the cgroup v2 hierarchy. A v1 host may also mount it, without controllers."""
    lines = [line.split() for line in MOUNTS.read_text().splitlines() if " - cgroup2 " in line]
    if not lines:
        raise Unavailable("version 2 is not mounted")
    return V2(Mount(Path(lines[0][4]), lines[0][3]))


@pytest.fixture(params=["usual", "second"])
def hierarchy(request: pytest.FixtureRequest) -> Iterator[tuple[Hierarchy, str]]:
    root = f"/pybernetes-test-{uuid.uuid4().hex[:8]}"
    try:
        cgroup_hierarchy = find(mounting.below("/")) if request.param == "usual" else cgroup_v2()
        cgroup_hierarchy.make(root, Values())
    except (Unavailable, OSError) as error:
        pytest.skip(f"cgroups are not available: {error}")
    yield cgroup_hierarchy, root
    cgroup_hierarchy.remove(root)
    assert cgroup_hierarchy.children(root) == set()


def test_removing_a_cgroup_kills_its_processes_even_if_they_fork(
    hierarchy: tuple[Hierarchy, str],
) -> None:
    groups, root = hierarchy
    inner = f"{root}/burstable/podu/main"
    groups.make(inner, Values(shares=100, pids=50))
    join = "; ".join(f"echo $$ > {procs_file}" for procs_file in groups.procs_files(inner))
    with subprocess.Popen(["sh", "-c", f"{join}; echo joined; {FORKS}"], stdout=-1) as program:
        assert program.stdout is not None
        assert program.stdout.readline() == b"joined\n"
        assert groups.of(program.pid) == inner
        usage = groups.usage(inner)
        assert usage is not None
        assert usage.cpu_ns > 0
        assert groups.stalls(inner).keys() <= {"cpu", "memory", "io"}
        groups.remove(f"{root}/burstable/podu")
        assert program.wait() == -9
    assert groups.children(f"{root}/burstable") == set()
    assert groups.usage(inner) is None
    assert groups.of(os.getpid()) != inner


def test_cgroups_of_a_dead_agent_are_removed_unless_they_have_processes() -> None:
    try:
        groups = find(mounting.below("/"))
        agents = {name: f"/pybernetes-{name}-0123456789" for name in ("lives", "died", "runs")}
        lock_fds = {
            name: leftovers.create_locked_root(groups, root) for name, root in agents.items()
        }
    except (Unavailable, OSError) as error:
        pytest.skip(f"cgroups are not available: {error}")
    join = "; ".join(f"echo $$ > {procs_file}" for procs_file in groups.procs_files(agents["runs"]))
    with subprocess.Popen(
        ["sh", "-c", f"{join}; echo joined; read end"], stdin=-1, stdout=-1
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"joined\n"
        os.close(lock_fds.pop("died"))
        os.close(lock_fds.pop("runs"))
        leftovers.remove_stale_roots(groups)
        assert {name for name, root in agents.items() if groups.children(root)} == {"lives", "runs"}
        process.communicate(b"\n")
    os.close(lock_fds.pop("lives"))
    leftovers.remove_stale_roots(groups)
    assert not [root for root in agents.values() if groups.directory(root).exists()]


def test_concurrent_cleanup_spares_cgroups_that_are_being_created() -> None:
    root = f"/pybernetes-together-{uuid.uuid4().hex[:10]}"
    try:
        groups = find(mounting.below("/"))
        os.close(leftovers.create_locked_root(groups, root))
    except (Unavailable, OSError) as error:
        pytest.skip(f"cgroups are not available: {error}")

    class Interrupted:
        directory = groups.directory

        def make(self, group: str, values: Values) -> None:
            groups.make(group, Values())
            leftovers.remove_stale_roots(groups)
            groups.change(group, values)

    lock_fd = leftovers.create_locked_root(Interrupted(), root)
    assert groups.children(root) == {PODS}
    groups.remove(root)
    os.close(lock_fd)
