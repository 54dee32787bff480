"""Lists what is on a sandbox's host. It shares no code with the product's own clean-up."""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from .sandbox import CGROUPS, MEMORY_DIRECTORIES

INIT = 1
PF_EXITING = 0x4
FORWARDING_TABLE = "pybernetes-forwarding"
NETWORK_QUERIES = "link\naddress\nroute show table all\nrule\n"
KEPT_IN_HOME = (".cache", ".local/share/pybernetes/images")
"""Caches, which all of a user's clusters share."""


class Process(NamedTuple):
    pid: int
    name: str
    command: str


def processes() -> list[Process]:
    """Return the living processes, other than init and the caller."""
    pids = {int(name) for name in os.listdir("/proc") if name.isdigit()} - {INIT, os.getpid()}
    found = []
    for pid in sorted(pids):
        with suppress(FileNotFoundError, ProcessLookupError):
            head, _, tail = Path(f"/proc/{pid}/stat").read_text().rpartition(")")
            command = Path(f"/proc/{pid}/cmdline").read_text().replace("\0", " ").strip()
            flags = int(tail.split()[6])
            if not flags & PF_EXITING:
                found.append(Process(pid, name=head.partition("(")[2], command=command))
    return found


def running() -> list[str]:
    """Return a line for each process."""
    return [f"process {pid} ({name}) {command[:200]}" for pid, name, command in processes()]


def kernel_objects() -> set[str]:
    """Return a line for each mount, link, address, route, rule, cgroup and abstract socket."""
    mounts = Path("/proc/self/mountinfo").read_text(errors="replace").splitlines()
    sockets = Path("/proc/net/unix").read_text(errors="replace").split()
    network = _output("ip", "-oneline", "-batch", "-", stdin=NETWORK_QUERIES)
    return {
        *(f"mount {line.split()[4]}" for line in mounts),
        *(f"socket {name}" for name in sockets if name.startswith("@")),
        *(f"network {line}" for line in network.splitlines()),
        *(f"cgroup {path}" for path, _, _ in os.walk(CGROUPS)),
        *_firewall(),
    }


def _firewall() -> Iterator[str]:
    for entry in json.loads(_output("nft", "--json", "list", "ruleset"))["nftables"]:
        if entry.get("table", {}).get("name") == FORWARDING_TABLE:
            del entry["table"]["handle"]  # all clusters share this table, and each replaces it
        yield f"nft {entry}"
    legacy_tables = Path("/proc/net/ip_tables_names")
    if legacy_tables.exists() and legacy_tables.read_text():
        lines = _output("iptables-legacy-save").splitlines()
        yield from (f"iptables {line}" for line in lines if line.startswith("-A"))


def files(home: Path, temporary: Path) -> list[str]:
    """Return a line for each file in the home directory, and each entry of a temporary one."""
    paths = [path for top in (temporary, *MEMORY_DIRECTORIES) for path in top.iterdir()]
    for parent, _, names in os.walk(home):
        # A link that registers the image store is among the directories, and may stay.
        paths += [Path(parent, name) for name in names]
    kept = [home / name for name in KEPT_IN_HOME]
    kept += filter(_is_probe_of_tempfile, temporary.iterdir())
    return [f"file {path}" for path in paths if not any(map(path.is_relative_to, kept))]


def _is_probe_of_tempfile(path: Path) -> bool:
    """Return whether Python has written a file to test $TMPDIR. A kill can leave it behind."""
    has_random_name = re.fullmatch(r"[a-z0-9_]{8}", path.name) is not None
    return has_random_name and path.is_file() and path.read_bytes() in (b"", b"blat")


def _output(*command: str, stdin: str = "") -> str:
    return subprocess.run(command, input=stdin, capture_output=True, text=True, check=True).stdout
