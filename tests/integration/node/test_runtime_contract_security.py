"""The security context contract, identical for every runtime that runs real programs."""

import errno
import json
import os
import stat
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.linux import mounting
from pybernetes.services.nodeagent.core.pods.security import RUNTIME_DEFAULT, Security
from pybernetes.services.nodeagent.runtime.protocol import BoundMount, StartError
from tests.support.requirements import require
from tests.support.runtime_bench import Bench

DEFAULT_CAPABILITIES = 0xA80425FB
"""The bitmask of Docker's 14 default capabilities."""
NET_ADMIN = 1 << 12
CHOWN = 1
STATUS = "grep -E '^(CapBnd|NoNewPrivs|Seccomp):' /proc/self/status"
WAIT = "echo ready; exec sleep 1000"


@pytest.fixture
def confined(bench: Bench) -> Bench:
    """The bench of a runtime that runs real programs and can confine them."""
    if bench.kind in ("fake", "plain"):
        pytest.skip("this runtime does not isolate containers")
    require("libseccomp")
    return bench


def status(lines: list[str]) -> tuple[int, int, int]:
    """Parse the capability bounding set, the no_new_privs flag and the seccomp mode."""
    capabilities, no_new, seccomp = (line.split()[1] for line in lines)
    return int(capabilities, 16), int(no_new), int(seccomp)


async def test_capabilities_are_the_defaults_plus_add_minus_drop(
    confined: Bench,
) -> None:
    await confined.sandbox()
    cases = {
        Security(): DEFAULT_CAPABILITIES,
        Security(add=("NET_ADMIN",)): DEFAULT_CAPABILITIES | NET_ADMIN,
        Security(drop=("ALL",), add=("CHOWN",)): CHOWN,
    }
    for security, expected in cases.items():
        assert status(await confined.run(STATUS, security=security)) == (expected, 0, 0)


async def test_privileged_container_gets_host_capabilities_and_devices(confined: Bench) -> None:
    if confined.kind != "process" and not has_every_capability():
        pytest.skip("a privileged container needs all capabilities, and this host lacks some")
    await confined.sandbox(privileged=True)
    script = "grep CapBnd /proc/self/status; ls /dev/kmsg"
    host_capabilities = Path("/proc/self/status").read_text().partition("CapBnd:\t")[2].split()[0]
    lines = await confined.run(script, security=Security(privileged=True))
    assert lines == [f"CapBnd:\t{host_capabilities}", "/dev/kmsg"]
    assert len(await confined.run(f"{script} 2>/dev/null", security=Security(add=("ALL",)))) == 1


def has_every_capability() -> bool:
    """Return whether this process's bounding set has every capability of the kernel."""
    last = int(Path("/proc/sys/kernel/cap_last_cap").read_text())
    bound = Path("/proc/self/status").read_text().partition("CapBnd:")[2].split()[0]
    return int(bound, 16) == (1 << last + 1) - 1


async def test_exec_inherits_the_security_context_of_its_container(confined: Bench) -> None:
    await confined.sandbox()
    security = Security(drop=("ALL",), no_new_privileges=True, seccomp=RUNTIME_DEFAULT)
    await confined.start_until_output(WAIT, security=security, user=1000, env={"SAID": "yes"})
    assert status(await confined.command(STATUS)) == (0, 1, 2)
    assert await confined.command("id -u; echo $SAID") == ["1000", "yes"]


async def test_read_only_root_filesystem_leaves_volumes_writable(
    confined: Bench, tmp_path: Path
) -> None:
    await confined.sandbox()
    (tmp_path / "volume").mkdir()
    write = "for each in /file /etc/file /tmp/file /volume/file; do echo x > $each; done 2>&1"
    volume = {"mounts": [BoundMount(str(tmp_path / "volume"), "/volume")]}
    lines = await confined.run(write, security=Security(read_only_root=True), **volume)
    assert ["Read-only file system" in line for line in lines] == [True] * 3
    assert await confined.run(write, **volume) == []
    scratch = {"mounts": [BoundMount(str(tmp_path / "volume"), "/tmp")]}
    output = await confined.run(
        "echo x > /tmp/kept 2>&1", security=Security(read_only_root=True), **scratch
    )
    assert (output, (tmp_path / "volume" / "kept").exists()) == ([], True)


async def test_run_as_non_root_rejects_uid_0(confined: Bench) -> None:
    await confined.sandbox()
    security = Security(must_not_be_root=True)
    with pytest.raises(StartError, match="runAsNonRoot and image will run as root") as raised:
        await confined.run("id -u", security=security)
    assert raised.value.reason == "CreateContainerConfigError"
    with pytest.raises(StartError, match="runAsUser breaks non-root policy"):
        await confined.run("id -u", security=security, user=0)
    assert await confined.run("id -u", security=security, user=1000) == ["1000"]


async def test_localhost_seccomp_profile_blocks_system_calls(confined: Bench) -> None:
    await confined.sandbox()
    profiles = confined.node.data_dir / "seccomp"
    profiles.mkdir(parents=True)
    rule = {"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 1}
    profile = {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}
    (profiles / "no-mkdir.json").write_text(json.dumps(profile))
    security = Security(seccomp="no-mkdir.json")
    assert "not permitted" in " ".join(await confined.run("mkdir /new 2>&1", security=security))
    with pytest.raises(StartError, match=r'cannot load seccomp profile ".*/missing.json"'):
        await confined.run("true", security=Security(seccomp="missing.json"))


@pytest.mark.parametrize("refusal", [errno.EPERM, errno.ENOSYS], ids=errno.errorcode.get)
async def test_program_starts_under_a_profile_without_faccessat(
    confined: Bench, refusal: int
) -> None:
    if confined.kind != "process":
        pytest.skip("runc finds the program")
    await confined.sandbox()
    profiles = confined.node.data_dir / "seccomp"
    profiles.mkdir(parents=True)
    rule = {"names": ["faccessat", "faccessat2"], "action": "SCMP_ACT_ERRNO", "errnoRet": refusal}
    profile = {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}
    (profiles / "old.json").write_text(json.dumps(profile))
    assert await confined.run("echo hello", security=Security(seccomp="old.json")) == ["hello"]


async def test_proc_is_masked_unless_proc_mount_is_unmasked(confined: Bench) -> None:
    await confined.sandbox()
    script = "wc -c < /proc/keys; echo 1 2>&1 > /proc/sys/kernel/shm_rmid_forced"
    size, error = await confined.run(f"({script}) 2>&1")
    assert (size, "Read-only file system" in error) == ("0", True)
    (size,) = await confined.run(f"({script}) 2>&1", security=Security(masked_proc=False))
    assert int(size) > 0


async def test_sysctls_apply_only_to_the_pod(confined: Bench) -> None:
    settings = {"kernel.shm_rmid_forced": "1", "net.ipv4.ip_unprivileged_port_start": "80"}
    await confined.sandbox(sysctls=settings)
    paths = [f"/proc/sys/{name.replace('.', '/')}" for name in settings]
    assert await confined.run(f"cat {' '.join(paths)}") == ["1", "80"]
    assert Path(paths[1]).read_text().strip() != "80"


async def test_any_user_binds_low_ports_and_pings(confined: Bench) -> None:
    await confined.sandbox()
    script = "from socket import *; socket().bind(('', 80)); socket(AF_INET, SOCK_DGRAM, 1)"
    assert await confined.run(f'python3 -c "{script}" && echo ok', user=101, group=101) == ["ok"]


async def test_non_namespaced_sysctls_are_rejected(confined: Bench) -> None:
    with pytest.raises(StartError, match=r"vm\.swappiness"):
        await confined.sandbox(sysctls={"vm.swappiness": "1"})


async def test_containers_share_dev_shm_and_optionally_the_pid_namespace(confined: Bench) -> None:
    count = "cat /proc/[0-9]*/cmdline | tr '\\0' ' ' | grep -c 'sleep [1]000'"
    for shares in (False, True):
        await confined.sandbox(share_processes=shares)
        await confined.start_until_output(f"echo hello > /dev/shm/word; {WAIT}")
        lines = await confined.run(f"cat /dev/shm/word; {count}", name="other")
        assert lines == ["hello", "1" if shares else "0"]
        await confined.runtime.remove_sandbox(confined.uid)


async def test_background_processes_are_killed_when_the_container_exits(confined: Bench) -> None:
    await confined.sandbox(share_processes=True)
    await confined.start_until_output(WAIT, name="other")
    assert await confined.run("sleep 1000 & echo started") == ["started"]
    state = await confined.runtime.inspect(confined.uid)
    assert [run.name for run in state.running()] == ["other"]


async def test_host_pid_and_host_ipc_expose_the_host_namespaces(confined: Bench) -> None:
    await confined.sandbox(host_pid=True, host_ipc=True)
    shm_file = Path("/dev/shm") / confined.uid
    shm_file.write_text("from the node\n")
    try:
        script = f"test -d /proc/{os.getpid()} && cat {shm_file}"
        assert await confined.run(script) == ["from the node"]
    finally:
        shm_file.unlink()


async def test_submounts_honor_recursive_read_only_and_propagation(
    confined: Bench, tmp_path: Path
) -> None:
    def mount(*args: str | Path) -> None:
        subprocess.run(["mount", *args], check=True)

    volume = tmp_path / "volume"
    for name in ("first", "later"):
        (volume / name).mkdir(parents=True)
    mount("--bind", volume, volume)
    mount("--make-shared", volume)
    try:
        mount("-t", "tmpfs", "first", volume / "first")
        await confined.sandbox()
        write = "for each in /volume /volume/first; do (echo x > $each/new) 2>&1; done; echo done"
        read_only = BoundMount(str(volume), "/volume", read_only=True)
        assert len(await confined.run(write, mounts=[read_only])) == 2
        if confined.runtime.handlers[0].recursive_read_only_mounts:
            recursive = replace(read_only, recursive_read_only=True)
            assert len(await confined.run(write, mounts=[recursive])) == 3
        propagated = BoundMount(str(volume), "/volume", propagation="HostToContainer")
        await confined.start_until_output(WAIT, mounts=[propagated])
        mount("-t", "tmpfs", "later", volume / "later")
        (volume / "later" / "word").write_text("hello\n")
        assert await confined.command("cat /volume/later/word") == ["hello"]
    finally:
        await confined.runtime.remove_sandbox(confined.uid)
        subprocess.run(["umount", "--recursive", volume], check=True)


async def test_tty_container_gets_a_pseudo_terminal(confined: Bench) -> None:
    await confined.sandbox()
    program = "import os; print(os.ttyname(0), os.isatty(1))"
    lines = await confined.run(f'python3 -c "{program}"', tty=True)
    assert [line.rstrip("\r") for line in lines] == ["/dev/pts/0 True"]


async def test_device_plugin_does_not_replace_dev_ptmx(confined: Bench) -> None:
    await confined.sandbox()
    script = 'python3 -c "import os; print(os.ttyname(os.openpty()[1]))"'
    assert await confined.run(script, devices={"/dev/ptmx": "/dev/ptmx"}) == ["/dev/pts/0"]


UNASSIGNED_DEVICE = os.makedev(60, 0)


@pytest.fixture
def host_dev(confined: Bench, tmp_path: Path) -> Iterator[Path]:
    """A stand-in for the host's /dev, whose console is a regular file."""
    dev = tmp_path / "dev"
    dev.mkdir()
    mounting.mount("tmpfs", dev, "tmpfs")
    try:
        for name in ("null", "ptmx"):
            os.mknod(dev / name, stat.S_IFCHR | 0o666, os.stat(f"/dev/{name}").st_rdev)
        (dev / "console").touch()
        (dev / "pts").mkdir()
        mounting.mount("devpts", dev / "pts", "devpts")
        yield dev
    finally:
        mounting.unmount_below(dev)


async def test_only_standard_devices_work_in_a_volume_on_dev(
    confined: Bench, host_dev: Path
) -> None:
    os.mknod(host_dev / "other", stat.S_IFCHR | 0o666, UNASSIGNED_DEVICE)
    await confined.sandbox()
    script = "test -t 0 && echo >/dev/null && echo written; head -c0 /dev/other"
    mounts = [BoundMount(str(host_dev), "/dev")]
    written, refusal = await confined.run(script, tty=True, mounts=mounts)
    assert written.strip() == "written"
    assert refusal.strip().endswith(("Permission denied", "Operation not permitted"))


async def test_volume_on_dev_keeps_a_plugins_device_and_redirects_none(
    confined: Bench, host_dev: Path
) -> None:
    if confined.kind != "process":
        pytest.skip("runc mounts no devices")
    (host_dev / "allocated").touch()
    (host_dev / "zero").symlink_to("console")
    await confined.sandbox()
    lines = await confined.run(
        "head -c3 /dev/allocated | wc -c; stat -c %F /dev/console",
        mounts=[BoundMount(str(host_dev), "/dev")],
        devices={"/dev/allocated": "/dev/zero"},
    )
    assert lines == ["3", "regular empty file"]


async def test_tty_does_not_cover_the_console_of_a_volume_on_dev(
    confined: Bench, host_dev: Path
) -> None:
    if confined.kind != "process":
        pytest.skip("runc covers it")
    await confined.sandbox(privileged=True)
    lines = await confined.run(
        "test -t 0 && stat -c %F /dev/console",
        tty=True,
        mounts=[BoundMount(str(host_dev), "/dev")],
        security=Security(privileged=True),
    )
    assert [line.rstrip("\r") for line in lines] == ["regular empty file"]


async def test_device_in_proc_is_refused(confined: Bench) -> None:
    if confined.kind != "process":
        pytest.skip("runc mounts no devices")
    await confined.sandbox()
    with pytest.raises(StartError, match="mounting on /proc/version: it is inside /proc"):
        await confined.run("true", devices={"/proc/version": "/dev/zero"})


async def test_non_root_user_can_reopen_dev_stdout(confined: Bench) -> None:
    await confined.sandbox()
    assert await confined.run("echo hello > /dev/stdout", user=1000) == ["hello"]
    await confined.start_until_output(WAIT, user=1000)
    assert await confined.command("echo hello > /dev/stdout") == ["hello"]


async def test_user_namespace_maps_root_to_an_unprivileged_host_uid(
    confined: Bench, tmp_path: Path
) -> None:
    if not any(each.user_namespaces for each in confined.runtime.handlers):
        pytest.skip("this runtime has no user namespaces")
    (tmp_path / "volume").mkdir()
    await confined.sandbox(host_users=False)
    volume = {"mounts": [BoundMount(str(tmp_path / "volume"), "/volume")]}
    write = "echo hello > /volume/word; echo hello > /new; chown 7:8 /new; ls -ln /new"
    await confined.start_until_output(f"{write}; {WAIT}", **volume)
    script = "id -u; cat /new /volume/word; cat /proc/self/uid_map"
    *lines, uid_map = await confined.command(script)
    inside, outside, size = map(int, uid_map.split())
    assert (lines, inside, size) == (["0", "hello", "hello"], 0, 1 << 16)
    run = (await confined.runtime.inspect(confined.uid)).newest("main")
    assert run is not None
    assert Path(f"/proc/{run.pid}").stat().st_uid == outside > 0
    assert (tmp_path / "volume" / "word").stat().st_uid == 0
    assert (await confined.logs_so_far())[0].split()[2:4] == ["7", "8"]


async def test_working_directory_in_another_users_volume_is_on_that_volume(
    confined: Bench, tmp_path: Path
) -> None:
    if not any(handler.user_namespaces for handler in confined.runtime.handlers):
        pytest.skip("this runtime has no user namespaces")
    (tmp_path / "volume").mkdir(mode=0o700)
    os.chown(tmp_path / "volume", 1000, 1000)
    await confined.sandbox(host_users=False)
    mounts = [BoundMount(str(tmp_path / "volume"), "/volume")]
    await confined.run("echo kept >word", mounts=mounts, working_dir="/volume/new")
    assert (tmp_path / "volume/new/word").read_text() == "kept\n"


async def test_container_is_stopped_with_its_stop_signal(confined: Bench) -> None:
    await confined.sandbox()
    script = "trap 'echo interrupted; exit 0' INT; echo ready; while true; do sleep 0.1; done"
    await confined.start_until_output(script, stop_signal="SIGINT")
    await confined.runtime.stop_container(confined.uid, "main", 10)
    assert await confined.final_logs() == ["ready", "interrupted"]


async def test_a_container_cannot_change_the_hosts_device_nodes(confined: Bench) -> None:
    await confined.sandbox()
    before = Path("/dev/full").stat()
    script = "touch /dev/full && chmod 666 /dev/full && echo x > /dev/null && echo done"
    assert await confined.run(script) == ["done"]
    assert Path("/dev/full").stat().st_ctime_ns == before.st_ctime_ns


async def test_container_and_exec_get_the_oom_score_adj(confined: Bench) -> None:
    await confined.sandbox()
    await confined.start_until_output(WAIT, oom_score=1000)
    script = "cat /proc/1/oom_score_adj /proc/self/oom_score_adj"
    assert await confined.command(script) == ["1000", "1000"]


async def test_container_sees_only_one_cgroup_version(confined: Bench) -> None:
    if confined.kind != "process":
        pytest.skip("runc sets up the cgroup mounts")
    await confined.sandbox()
    kinds = {line.split()[2] for line in await confined.run("cat /proc/mounts")}
    assert len(kinds & {"cgroup", "cgroup2"}) == 1
