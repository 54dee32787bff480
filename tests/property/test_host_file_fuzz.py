"""A line that does not concern Pybernetes never changes what it reads from a file of the host."""

import os
import random
from collections.abc import Callable
from operator import itemgetter

import pytest

from pybernetes.formats import mountinfo, os_release, proc_files, resolv_conf, subordinate_ids
from pybernetes.services.proxy.core.host_address import in_hosts_file
from tests.support import host_files

ROUNDS = 150
MOUNTINFO = os.fsdecode(b"\n".join(host_files.MOUNTINFO.values()))
PIECES = (
    *' \t\r\0\v\f\x1c\x85\u2028\ufeff\udcff²:;,#=()"\\/x',
    " - ",
    "\\040",
    "\\777",
    "-1",
    "9" * 30,
)


def mounts(text: str) -> object:
    known_ids = range(71, 83)
    return [mount for mount in mountinfo.parse(os.fsencode(text)) if mount.id in known_ids]


def only(parse: Callable[[str], dict], *keys: str) -> Callable[[str], object]:
    return lambda text: itemgetter(*keys)(parse(text))


def ranges(text: str) -> object:
    names = {"ann", "1000"}
    return subordinate_ids.ranges_of(text, names), subordinate_ids.first_ignored_line(text, names)


READERS = {
    "mountinfo": (MOUNTINFO, mounts),
    "meminfo": (host_files.MEMINFO, only(proc_files.parse_sizes, "MemTotal", "MemAvailable")),
    "status": (host_files.STATUS, only(proc_files.parse_status, "PPid", "State", "NSpid")),
    "cgroup": (host_files.CGROUP, only(proc_files.parse_cgroups, "cpuacct", "")),
    "stat": (host_files.CPU_STAT, proc_files.parse_cpu_stat),
    "uid_map": (host_files.ID_MAP, proc_files.parse_id_map),
    "net/dev": (host_files.NET_DEV, only(proc_files.parse_interface_counters, "eth0")),
    "resolv.conf": (host_files.RESOLV_CONF, resolv_conf.parse),
    "hosts": (host_files.HOSTS, in_hosts_file),
    "subuid": (host_files.SUBUID, ranges),
    "os-release": (host_files.OS_RELEASE, os_release.pretty_name),
}


def noise(rng: random.Random) -> str:
    return "".join(rng.choices(PIECES, k=rng.randrange(12)))


def unrelated_line(rng: random.Random, lines: list[str]) -> str:
    """Return noise, or a comment that hides a changed line, or such a line under another name."""
    similar = rng.choice(lines).replace("7", "8").replace("1", "3")
    return rng.choice((noise(rng), f"#{noise(rng)}{similar}", f"90 {noise(rng)}x{similar[2:9]}"))


@pytest.mark.parametrize("name", READERS)
def test_an_unrelated_line_changes_nothing(name):
    text, read = READERS[name]
    lines = text.split("\n")
    expected = read(text)
    for seed in range(ROUNDS):
        rng = random.Random(seed)
        changed = list(lines)
        for _ in range(3):
            changed.insert(rng.randrange(len(changed) + 1), unrelated_line(rng, lines))
        assert read("\n".join(changed)) == expected, seed


@pytest.mark.parametrize("name", READERS)
def test_a_damaged_file_is_read_or_named(name):
    text, read = READERS[name]
    for seed in range(ROUNDS):
        rng = random.Random(seed)
        start = rng.randrange(len(text))
        damaged = text[:start] + noise(rng) + text[start + rng.randrange(8) :]
        try:
            read(damaged)
        except KeyError:  # `only` misses the damaged line
            assert name in ("meminfo", "status", "cgroup", "net/dev"), seed
        except ValueError as error:
            assert str(error).startswith("/proc/stat"), seed  # noqa: PT017 (most seeds raise nothing)


def test_any_path_survives_mountinfo():
    for seed in range(ROUNDS):
        rng = random.Random(seed)
        mount = mountinfo.Mounted(f"/{noise(rng)}\n", "tmpfs", source=noise(rng), options="a - b")
        assert mountinfo.parse(mountinfo.format_line(mount), containing=mount.path) == [mount]
