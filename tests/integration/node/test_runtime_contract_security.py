"""The security context contract, identical for every runtime that runs real programs."""

import json
import os
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.services.nodeagent.core.pods.security import RUNTIME_DEFAULT, Security
from pybernetes.services.nodeagent.runtime.protocol import BoundMount, StartError
from tests.support.requirements import require
from tests.support.runtime_bench import Bench

USUAL = 0xA80425FB
"""The bitmask of Docker's 14 default capabilities."""
NET_ADMIN, CHOWN = 1 << 12, 1
STATUS = "grep -E '^(CapBnd|NoNewPrivs|Seccomp):' /proc/self/status"
WAIT = "echo ready; exec sleep 1000"


@pytest.fixture
def confined(bench: Bench) -> Bench:
    """The bench of a runtime that runs real programs and can confine them."""
    if bench.kind in ("fake", "plain"):
        pytest.skip("nobody is confined here")
    require("libseccomp")
    return bench


def status(lines: list[str]) -> tuple[int, int, int]:
    """Parse the capability bounding set, the no_new_privs flag and the seccomp mode."""
    capabilities, no_new, seccomp = (line.split()[1] for line in lines)
    return int(capabilities, 16), int(no_new), int(seccomp)


async def test_capabilities_are_the_usual_ones_and_what_is_added_and_dropped(
    confined: Bench,
) -> None:
    await confined.sandbox()
    cases = {
        Security(): USUAL,
        Security(add=("NET_ADMIN",)): USUAL | NET_ADMIN,
        Security(drop=("ALL",), add=("CHOWN",)): CHOWN,
    }
    for security, expected in cases.items():
        assert status(await confined.run(STATUS, security=security)) == (expected, 0, 0)


async def test_who_is_privileged_may_what_the_node_may(confined: Bench) -> None:
    if confined.kind != "process" and not has_every_capability():
        pytest.skip("engines give all capabilities or none, and this machine has not all")
    await confined.sandbox(privileged=True)
    tell = "grep CapBnd /proc/self/status; ls /dev/kmsg"
    everything = Path("/proc/self/status").read_text().partition("CapBnd:\t")[2].split()[0]
    said = await confined.run(tell, security=Security(privileged=True))
    assert said == [f"CapBnd:\t{everything}", "/dev/kmsg"]
    assert len(await confined.run(f"{tell} 2>/dev/null", security=Security(add=("ALL",)))) == 1


def has_every_capability() -> bool:
    """Return whether this process's bounding set has every capability of the kernel."""
    last = int(Path("/proc/sys/kernel/cap_last_cap").read_text())
    bound = Path("/proc/self/status").read_text().partition("CapBnd:")[2].split()[0]
    return int(bound, 16) == (1 << last + 1) - 1


async def test_a_command_is_as_confined_as_its_container(confined: Bench) -> None:
    await confined.sandbox()
    security = Security(drop=("ALL",), no_new_privileges=True, seccomp=RUNTIME_DEFAULT)
    await confined.start_until_output(WAIT, security=security, user=1000, env={"SAID": "yes"})
    assert status(await confined.command(STATUS)) == (0, 1, 2)
    assert await confined.command("id -u; echo $SAID") == ["1000", "yes"]


async def test_a_root_that_is_read_only_takes_nothing_but_volumes_do(
    confined: Bench, tmp_path: Path
) -> None:
    await confined.sandbox()
    (tmp_path / "volume").mkdir()
    write = "for each in /file /etc/file /tmp/file /volume/file; do echo x > $each; done 2>&1"
    volume = {"mounts": [BoundMount(str(tmp_path / "volume"), "/volume")]}
    said = await confined.run(write, security=Security(read_only_root=True), **volume)
    assert ["Read-only file system" in line for line in said] == [True] * 3
    assert await confined.run(write, **volume) == []
    scratch = {"mounts": [BoundMount(str(tmp_path / "volume"), "/tmp")]}
    kept = await confined.run(
        "echo x > /tmp/kept 2>&1", security=Security(read_only_root=True), **scratch
    )
    assert (kept, (tmp_path / "volume" / "kept").exists()) == ([], True)


async def test_who_must_not_be_root_is_not_started_as_root(confined: Bench) -> None:
    await confined.sandbox()
    careful = Security(must_not_be_root=True)
    with pytest.raises(StartError, match="runAsNonRoot and image will run as root") as refused:
        await confined.run("id -u", security=careful)
    assert refused.value.reason == "CreateContainerConfigError"
    with pytest.raises(StartError, match="runAsUser breaks non-root policy"):
        await confined.run("id -u", security=careful, user=0)
    assert await confined.run("id -u", security=careful, user=1000) == ["1000"]


async def test_a_profile_of_the_node_forbids_system_calls(confined: Bench) -> None:
    await confined.sandbox()
    profiles = confined.node.data_dir / "seccomp"
    profiles.mkdir(parents=True)
    rule = {"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 1}
    profile = {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}
    (profiles / "no-mkdir.json").write_text(json.dumps(profile))
    careful = Security(seccomp="no-mkdir.json")
    assert "not permitted" in " ".join(await confined.run("mkdir /new 2>&1", security=careful))
    with pytest.raises(StartError, match=r'cannot load seccomp profile ".*/missing.json"'):
        await confined.run("true", security=Security(seccomp="missing.json"))


async def test_proc_hides_the_machine_unless_it_is_unmasked(confined: Bench) -> None:
    await confined.sandbox()
    tell = "wc -c < /proc/keys; echo 1 2>&1 > /proc/sys/kernel/shm_rmid_forced"
    size, refused = await confined.run(f"({tell}) 2>&1")
    assert (size, "Read-only file system" in refused) == ("0", True)
    (size,) = await confined.run(f"({tell}) 2>&1", security=Security(masked_proc=False))
    assert int(size) > 0


async def test_kernel_settings_are_the_pods_own(confined: Bench) -> None:
    settings = {"kernel.shm_rmid_forced": "1", "net.ipv4.ip_unprivileged_port_start": "80"}
    await confined.sandbox(sysctls=settings)
    paths = [f"/proc/sys/{name.replace('.', '/')}" for name in settings]
    assert await confined.run(f"cat {' '.join(paths)}") == ["1", "80"]
    assert Path(paths[1]).read_text().strip() != "80"


async def test_kernel_settings_of_the_whole_machine_are_refused(confined: Bench) -> None:
    with pytest.raises(StartError, match=r"vm\.swappiness"):
        await confined.sandbox(sysctls={"vm.swappiness": "1"})


async def test_containers_share_memory_and_if_they_want_processes(confined: Bench) -> None:
    count = "cat /proc/[0-9]*/cmdline | tr '\\0' ' ' | grep -c 'sleep [1]000'"
    for shares in (False, True):
        await confined.sandbox(share_processes=shares)
        await confined.start_until_output(f"echo hello > /dev/shm/word; {WAIT}")
        said = await confined.run(f"cat /dev/shm/word; {count}", name="other")
        assert said == ["hello", "1" if shares else "0"]
        await confined.runtime.remove_sandbox(confined.uid)


async def test_what_a_container_leaves_running_ends_with_it(confined: Bench) -> None:
    await confined.sandbox(share_processes=True)
    await confined.start_until_output(WAIT, name="other")
    assert await confined.run("sleep 1000 & echo started") == ["started"]
    seen = await confined.runtime.inspect(confined.uid)
    assert [run.name for run in seen.running()] == ["other"]


async def test_a_pod_may_see_the_nodes_processes_and_memory(confined: Bench) -> None:
    await confined.sandbox(host_pid=True, host_ipc=True)
    word = Path("/dev/shm") / confined.uid
    word.write_text("from the node\n")
    try:
        tell = f"test -d /proc/{os.getpid()} && cat {word}"
        assert await confined.run(tell) == ["from the node"]
    finally:
        word.unlink()


async def test_mounts_below_a_volume_are_read_only_or_seen_later_as_it_says(
    confined: Bench, tmp_path: Path
) -> None:
    def mount(*words: str | Path) -> None:
        subprocess.run(["mount", *words], check=True)

    volume = tmp_path / "volume"
    for name in ("first", "later"):
        (volume / name).mkdir(parents=True)
    mount("--bind", volume, volume)
    mount("--make-shared", volume)
    try:
        mount("-t", "tmpfs", "first", volume / "first")
        await confined.sandbox()
        write = "for each in /volume /volume/first; do (echo x > $each/new) 2>&1; done; echo done"
        flat = BoundMount(str(volume), "/volume", read_only=True)
        assert len(await confined.run(write, mounts=[flat])) == 2
        if confined.runtime.handlers[0].recursive_read_only_mounts:
            deep = replace(flat, recursive_read_only=True)
            assert len(await confined.run(write, mounts=[deep])) == 3
        open_ = BoundMount(str(volume), "/volume", propagation="HostToContainer")
        await confined.start_until_output(WAIT, mounts=[open_])
        mount("-t", "tmpfs", "later", volume / "later")
        (volume / "later" / "word").write_text("hello\n")
        assert await confined.command("cat /volume/later/word") == ["hello"]
    finally:
        await confined.runtime.remove_sandbox(confined.uid)
        subprocess.run(["umount", "--recursive", volume], check=True)


async def test_a_terminal_is_one_for_the_programs_in_it(confined: Bench) -> None:
    await confined.sandbox()
    ask = "import os; print(os.ttyname(0), os.isatty(1))"
    said = await confined.run(f'python3 -c "{ask}"', tty=True)
    assert [line.rstrip("\r") for line in said] == ["/dev/pts/0 True"]


async def test_a_user_may_open_its_output_again(confined: Bench) -> None:
    await confined.sandbox()
    assert await confined.run("echo hello > /dev/stdout", user=1000) == ["hello"]
    await confined.start_until_output(WAIT, user=1000)
    assert await confined.command("echo hello > /dev/stdout") == ["hello"]


async def test_root_of_a_pod_with_its_own_users_is_nobody_on_the_node(
    confined: Bench, tmp_path: Path
) -> None:
    if not any(each.user_namespaces for each in confined.runtime.handlers):
        pytest.skip("this runtime has no user namespaces")
    (tmp_path / "volume").mkdir()
    await confined.sandbox(host_users=False)
    volume = {"mounts": [BoundMount(str(tmp_path / "volume"), "/volume")]}
    write = "echo hello > /volume/word; echo hello > /new; chown 7:8 /new; ls -ln /new"
    await confined.start_until_output(f"{write}; {WAIT}", **volume)
    tell = "id -u; cat /new /volume/word; cat /proc/self/uid_map"
    *said, users = await confined.command(tell)
    inside, outside, size = map(int, users.split())
    assert (said, inside, size) == (["0", "hello", "hello"], 0, 1 << 16)
    run = (await confined.runtime.inspect(confined.uid)).newest("main")
    assert run is not None
    assert Path(f"/proc/{run.pid}").stat().st_uid == outside > 0
    assert (tmp_path / "volume" / "word").stat().st_uid == 0
    assert (await confined.logs_so_far())[0].split()[2:4] == ["7", "8"]


async def test_a_container_hears_the_signal_that_it_wants(confined: Bench) -> None:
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


async def test_a_container_and_its_commands_get_its_oom_score(confined: Bench) -> None:
    await confined.sandbox()
    await confined.start_until_output(WAIT, oom_score=1000)
    script = "cat /proc/1/oom_score_adj /proc/self/oom_score_adj"
    assert await confined.command(script) == ["1000", "1000"]


async def test_a_container_sees_only_one_version_of_cgroups(confined: Bench) -> None:
    if confined.kind != "process":
        pytest.skip("runc decides")
    await confined.sandbox()
    kinds = {line.split()[2] for line in await confined.run("cat /proc/mounts")}
    assert len(kinds & {"cgroup", "cgroup2"}) == 1
