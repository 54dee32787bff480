"""Settings of a user's shell and home that must reach no container and no built image.

As a program, `HOST COMMAND...`, it runs a command in the shell of one of `HOSTS`.
"""

import os
import resource
import signal
import stat
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

OTHER_GROUP = 4567
LOWERED_LIMITS = {
    resource.RLIMIT_NOFILE: 500,
    resource.RLIMIT_STACK: 4 << 20,
    resource.RLIMIT_FSIZE: 1 << 34,
    resource.RLIMIT_AS: 1 << 40,
    resource.RLIMIT_CPU: 100_000,
    resource.RLIMIT_MEMLOCK: 4096,
}


class OddHost(NamedTuple):
    umask: int
    default_acl: str


HOSTS = {
    "strict": OddHost(umask=0o077, default_acl="u::rwx,g::rx,o::-"),
    "lax": OddHost(umask=0o000, default_acl="u::rwx,u:1234:rwx,g::rwx,o::rwx"),
}


def prepare(host: str, home: Path) -> tuple[str, ...]:
    """Give a home directory a host's settings; return the prefix of commands in its shell."""
    subprocess.run(["setfacl", "-d", "-m", HOSTS[host].default_acl, home], check=True)
    os.chown(home, -1, OTHER_GROUP)
    home.chmod(home.stat().st_mode | stat.S_ISGID)
    return sys.executable, "-I", __file__, host


def _main(host: str, *command: str) -> None:
    os.umask(HOSTS[host].umask)
    for kind, soft in LOWERED_LIMITS.items():
        resource.setrlimit(kind, (soft, resource.getrlimit(kind)[1]))
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR2, signal.SIGCHLD):
        signal.signal(number, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1, signal.SIGWINCH, signal.SIGALRM])
    os.set_inheritable(os.open(__file__, os.O_RDONLY), True)
    os.environ.update(OF_THE_SHELL="secret", TERM="dumb", TZ="Asia/Tokyo", LC_ALL="C")
    os.execvp(command[0], command)


if __name__ == "__main__":
    _main(*sys.argv[1:])
