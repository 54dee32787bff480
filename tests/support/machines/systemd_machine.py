"""A lab machine whose process 1 is the host's systemd program.

Of the host's units it sees only the targets for boot and shutdown, so it starts none of the host's
services. Its /etc is an overlay, /etc/systemd is on its disk, and host-wide sysctls are read-only.
"""

import os
import select
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from pybernetes.linux.pids import exit_descriptor

from .machine import Machine
from .namespaces import COMMAND_TIMEOUT_S

_JOIN_CGROUPS = """
for top in $(grep ' cgroup2\\? ' /proc/mounts | cut -d' ' -f2); do
    mkdir -p "$top/$CGROUP"
    for file in cpuset.cpus cpuset.mems; do
        [ ! -e "$top/cpuset.mem_exclusive" ] || cat "$top/$file" >"$top/$CGROUP/$file"
    done
    # Otherwise all its processes together get the CPU time of one process of the host.
    [ ! -e "$top/cpu.shares" ] || echo 8192 >"$top/$CGROUP/cpu.shares"
    echo $$ >"$top/$CGROUP/cgroup.procs"
done
exec setpriv --pdeathsig=KILL --bounding-set=-sys_boot,-sys_time,-sys_module \
    unshare --net --mount --uts --ipc --pid --cgroup --kill-child sh -euc "$BOOT"
"""
_BOOT = """
read -r host_pid _ </proc/self/stat
cgroups=$(grep ' cgroup2\\? ' /proc/mounts)
mount -t proc proc /proc
mount -t tmpfs -o mode=755 tmpfs /run
umount --lazy /sys
mount -t sysfs sysfs /sys
mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
echo "$cgroups" | while read -r _ path kind options _; do
    mkdir -p "$path" && mount -t "$kind" -o "$options" "$kind" "$path"
done
cat /proc/sys/kernel/random/uuid >/run/boot_id
for path in /proc/sys/fs /proc/sys/kernel /proc/sys/vm; do mount --bind -o ro $path $path; done
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
for path in /proc/cgroups /dev/kmsg; do mount --bind /dev/null $path; done
mkdir -p etc etc-work systemd/system/service.d /run/units
touch systemd.log
mount --bind systemd.log /dev/console
mount -t overlay -o lowerdir=/etc,upperdir=etc,workdir=etc-work overlay /etc
mount --bind systemd /etc/systemd
rm -f /etc/hostname /etc/machine-id /etc/hosts /etc/resolv.conf
echo "$NAME" >/etc/hostname
echo "$ID" >/etc/machine-id
echo "127.0.0.1 localhost" >/etc/hosts
touch /etc/resolv.conf
printf '[Service]\nStandardOutput=append:%s\n' "$PWD/units.log" >systemd/system/service.d/log.conf
for name in sysinit basic multi-user network-online shutdown umount final exit; do
    cp /lib/systemd/system/$name.target /run/units
done
cp /lib/systemd/system/systemd-exit.service /run/units
mount --bind /run/units /lib/systemd/system
mount -t tmpfs tmpfs /lib/systemd/system-generators
printf '[Service]\nType=oneshot\nExecStart=sh -c "echo %s >/run/booted"\n' "$host_pid" \
    >/run/units/booted.service
mkdir /run/units/basic.target.wants
ln -s ../booted.service /run/units/basic.target.wants
mkfifo /run/booted
cat /run/booted &
exec env -i container=lab /lib/systemd/systemd --system --unit=multi-user.target \
    --log-target=console --log-color=no --show-status=no \
    "systemd.setenv=PYBERNETES_CRASH_REPORTS=${PYBERNETES_CRASH_REPORTS:-}" >/dev/null 2>&1
"""


class SystemdMachine(Machine):
    """Created by `Lab.add_with_systemd`. Needs the requirement `systemd`."""

    def systemctl(self, *arguments: str) -> str:
        """Run systemctl; return its output without the last newline."""
        return self.run("systemctl", *arguments).strip()

    def reboot(self) -> None:
        """Let systemd stop all units and exit, then boot again."""
        pidfd = exit_descriptor(self._init_pid)
        try:
            self.attempt("systemctl", "exit")  # it may be killed before it returns
            assert select.select([pidfd], [], [], COMMAND_TIMEOUT_S)[0], "the shutdown hangs"
        finally:
            os.close(pidfd)
        self.power_off()
        self.boot()

    def _end_processes(self, init: subprocess.Popen[str]) -> None:
        init.kill()  # process 1 dies with it, unless it has exited
        while self._started:
            self._started.pop().wait()
        init.wait()

    @contextmanager
    def _start_init(self, cgroups: Mapping[str, str]) -> Iterator[subprocess.Popen[str]]:
        cgroup = os.path.basename(next(iter(cgroups.values())))
        settings = {"BOOT": _BOOT, "NAME": self.name, "ID": self._id, "CGROUP": cgroup}
        with subprocess.Popen(
            ["sh", "-euc", _JOIN_CGROUPS],
            cwd=self.directory,
            env={**os.environ, **settings},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        ) as init:
            try:
                assert init.stdout is not None
                line = init.stdout.readline()
                assert line.strip().isdigit(), f"{self.name} did not boot: {line}"
                self._init_pid = int(line)
                yield init
            finally:
                init.kill()
