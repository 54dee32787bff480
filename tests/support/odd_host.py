"""A program that gives its mount and network namespaces the oddities of real hosts.

python -m tests.support.odd_host DIRECTORY PROC_OPTIONS

It prints a line when they are ready, and holds the namespaces until its standard input ends.
"""

import os
import subprocess
import sys
from pathlib import Path

from pybernetes.linux import mounting

NOT_UTF_8 = os.fsdecode(b"caf\xe9\x1c")
PROCESS_NAME = b"a) Z 1 \n\xff\r("
ETC = {
    "hosts": b"127.0.0.1 localhost # caf\xe9\n\xef\xbb\xbf\n",
    "resolv.conf": b"# caf\xe9\nnameserver dns.invalid\nsearch odd.example\r\n",
    "os-release": b"# caf\xe9\nPRETTY_NAME='Odd Linux'\n",
}


def main(directory: Path, proc_options: str) -> None:
    mount_point = directory / f"{NOT_UTF_8} - \r\n"
    mount_point.mkdir()
    mounting.mount("", mount_point, "tmpfs")
    for name, content in ETC.items():
        (directory / name).write_bytes(content)
        mounting.mount(str(directory / name), f"/etc/{name}", flags=mounting.MS.BIND)
    commands = (
        ("mount", "--rbind", "/sys/fs/cgroup", "/sys/fs/cgroup"),  # each hierarchy is listed twice
        # The kernel accepts the flags of any /proc that is mounted, even of a covered one.
        ("umount", "--lazy", "/proc"),
        ("mount", "-t", "proc", "-o", proc_options, "proc", "/proc"),
        ("ip", "link", "set", "lo", "up"),
        ("ip", "link", "add", NOT_UTF_8, "up", "type", "bridge"),
        ("ip", "route", "add", "192.0.2.0/24", "dev", NOT_UTF_8),
    )
    for command in commands:
        subprocess.run(command, check=True)
    Path("/proc/self/comm").write_bytes(PROCESS_NAME)
    print("ready", flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
