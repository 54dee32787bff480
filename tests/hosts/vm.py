"""A Debian VM under qemu, without a network. Commands travel over a virtio serial port."""

import fcntl
import json
import shlex
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .image import CACHE

TIMEOUT_S = 1200
"""The timeout of one command. The emulated CPU is about twenty times slower than the host's."""
KERNEL_ARGUMENTS = (
    "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet mitigations=off"
    " norandmaps"  # programs keep their addresses, so that qemu reuses their translated code
    # While the kernel patches its code, as at boot, qemu's other CPU can run a stale translation.
    # The kernel then panics. It reboots at once, instead of hanging until the timeout.
    " panic=-1"
    # On a busy host, systemd's 90 s would end the boot in emergency mode.
    f" systemd.default_device_timeout_sec={TIMEOUT_S} systemd.default_timeout_start_sec={TIMEOUT_S}"
)
PRELUDE = """
set -eo pipefail
trap 'echo "line $LINENO failed: $BASH_COMMAND"' ERR
export KUBECONFIG=~/.pybernetes/kubeconfig
eventually() {
    local end=$((SECONDS + 240)) output
    until output=$("$@" 2>&1); do
        ((SECONDS < end)) || { echo "$output"; return 1; }
        sleep 2
    done
    echo "$output"
}
"""
"""The prelude of each script. `eventually COMMAND...` retries a command until it succeeds."""


class Vm:
    """A running VM. Scripts stop at the first failing command, which fails the test."""

    def __init__(self, port: socket.socket) -> None:
        self._port = port
        self._replies = port.makefile()
        self._replies.readline()  # the agent's greeting

    def root(self, script: str) -> str:
        """Run a bash script as root; return its standard output and error."""
        return self._run("bash", "-c", PRELUDE + script)

    def user(self, script: str) -> str:
        """Run a bash script in a new login session of the user `dev`, without sudo rights."""
        return self._run("ssh", "dev@localhost", shlex.join(["bash", "-c", PRELUDE + script]))

    def reboot(self) -> None:
        """Shut down cleanly, and boot from the same disks."""
        self.root("systemd-run --quiet --on-active=1 systemctl reboot")
        self._replies.readline()

    def close(self) -> None:
        self._replies.close()

    def _run(self, *command: str) -> str:
        __tracebackhide__ = True
        self._port.sendall(json.dumps(command).encode() + b"\n")
        code, output = json.loads(self._replies.readline())
        print(output, end="", flush=True)
        assert code == 0, f"exit code {code}:\n{output}"
        return output.strip()


@contextmanager
def booted(system: Path, checkout: Path, console: Path) -> Iterator[Vm]:
    """Boot a VM whose writes are discarded.

    Only one VM runs at a time, since each needs two cores.
    """
    host_end, guest_end = socket.socketpair()
    host_end.settimeout(TIMEOUT_S)
    command = [
        *("qemu-system-x86_64", "-accel", "tcg,thread=multi", "-cpu", "Nehalem", "-smp", "2"),
        *("-m", "4G", "-nic", "none", "-display", "none", "-serial", f"file:{console}"),
        *("-kernel", system / "vmlinuz", "-append", KERNEL_ARGUMENTS, "-snapshot"),
        *("-drive", f"file={system / 'system.img'},format=raw,if=none,id=system"),
        *("-device", "nvme,drive=system,serial=system"),
        *("-drive", f"file={checkout},format=raw,if=virtio"),
        *("-chardev", f"socket,id=commands,fd={guest_end.fileno()}", "-device", "virtio-serial"),
        *("-device", "virtserialport,chardev=commands,name=commands"),
    ]
    with host_end, guest_end, open(CACHE / "vm.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with subprocess.Popen(command, pass_fds=[guest_end.fileno(), lock.fileno()]) as qemu:
            guest_end.close()
            try:
                yield (vm := Vm(host_end))
                vm.close()
            finally:
                qemu.kill()
