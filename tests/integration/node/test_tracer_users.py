"""The tracer's users and permissions are the kernel's: generated programs get the same answers."""

import os
import sys

import pytest

from tests.support.local_cluster import run
from tests.support.traced_container import PRELUDE, Container

pytestmark = pytest.mark.needs("root")

START = """
rng = random.Random(SEED)
KEPT = 0x800401FF  # CHOWN to SETPCAP, SYS_CHROOT and SETFCAP
def checked(result): return errno.errorcode[ctypes.get_errno()] if result < 0 else result
def prctl(*words): return checked(libc.prctl(*map(ctypes.c_ulong, (*words, 0, 0, 0, 0)[:5])))
HEADER = struct.pack("Ii", 0x20080522, 0)
def capset(*sets): return checked(libc.capset(HEADER, struct.pack("3I12x", *sets)))
def in_child(act):
    if pid := os.fork(): return os.waitpid(pid, 0)
    try: act()
    finally: os._exit(0)
for number in range(41): KEPT >> number & 1 or prctl(24, number)
capset(KEPT, KEPT, 0); os.setgroups([]); os.umask(0o022); os.mkdir("top"); os.chmod("top", 0o777)
os.chdir("top")
"""
FILES = """
def name(): return "/".join(rng.choices("ab", k=rng.choice([1, 1, 2, 2, 3])))
def mode(): return rng.choice([0, 0o444, 0o600, 0o655, 0o750, 0o077, 0o777, 0o777, 0o1777, 0o2777])
def owner(): return rng.choice([-1, 0, 1, 2])
def show(file): return (found := os.stat(file)).st_uid, found.st_gid, oct(found.st_mode)
def opened(path):
    flags = rng.choice([0, os.O_WRONLY, os.O_RDWR, *[os.O_CREAT | os.O_EXCL] * 2, os.O_PATH])
    return show(os.open(path, flags, mode() & 0o777))
def by_descriptor(path):
    return attempt(os.chmod, file := os.open(path, 0), mode()), os.chown(file, owner(), owner())
def attribute(path):
    result = attempt(os.setxattr, path, "user.x", b"y")
    return result, "user.x" in os.listxattr(path), os.getxattr(path, "user.x")
CALLS = [opened, opened, by_descriptor, attribute, show, os.unlink, os.rmdir, os.utime, os.chdir,
    lambda x: os.mkdir(x, mode()), lambda x: os.mkdir(x, 0o777), lambda x: sorted(os.listdir(x)),
    lambda x: os.chmod(x, mode()), lambda x: os.chown(x, owner(), owner()),
    lambda x: os.rename(x, "c") or os.rename("c", name()), lambda x: os.access(x, rng.randrange(8))]
def step():
    os.setgroups(rng.sample([1, 2], rng.randrange(2))); os.setgid(rng.randrange(3))
    os.setuid(rng.randrange(3))
    for _ in range(4):
        call, path = rng.choice(CALLS), name()
        print(os.getuid(), CALLS.index(call), path, attempt(call, path))
for number in range(150):
    rng.seed(f"{SEED} {number}"); in_child(step)
"""
CREDENTIALS = """
def ids(count): return rng.choices([-1, 0, 0, 1, 2], k=count)
def bits(): return rng.choice([0, KEPT, KEPT, KEPT & ~0x80, 0x101])
for name, owner, mode in (("plain", 0, 0), ("root", 0, 0o4000), ("user", 2, 0o6000), ("raw", 0, 0)):
    shutil.copy("/bin/grep", name); os.chown(name, owner, owner); os.chmod(name, mode | 0o755)
os.setxattr("raw", "security.capability", struct.pack("5I", 0x2000001, 1, 0x100, 0, 0))
CALLS = [lambda: os.setuid(rng.randrange(3)), lambda: os.setgid(rng.randrange(3)),
    lambda: os.setreuid(*ids(2)), lambda: os.setresuid(*ids(3)), lambda: os.setregid(*ids(2)),
    lambda: libc.setfsuid(*ids(1)), lambda: os.setgroups([5, 4]),
    lambda: capset(bits(), bits(), bits()), lambda: capset(KEPT, KEPT, 0x101),
    lambda: prctl(8, 1), lambda: prctl(24, rng.choice([0, 8])), lambda: prctl(47, 2, 0),
    lambda: prctl(28, rng.choice([1, 4])), lambda: rng.random() < 0.3 and prctl(38, 1)]
def step():
    for call in rng.choices(CALLS, k=5):
        print(CALLS.index(call), attempt(call), os.getresuid(), os.getresgid(), os.getgroups())
        libc.capget(HEADER, sets := ctypes.create_string_buffer(24))
        print(sets.raw.hex())
    program, fields = rng.choice(sorted(os.listdir())), "^(Uid|Gid|Groups|Cap|NoNewPrivs)"
    print(program, attempt(os.execv, program, [program, "-E", fields, "/proc/self/status"]))
for number in range(60):
    rng.seed(f"{SEED} {number}"); in_child(step)
"""
RUNC_SET_UP = """
PROGRAMS = {  # mode, and the flags and the permitted set of the file capabilities
    "plain": (0o755, None), "setuid": (0o4755, None), "both": (0o4755, (0x2000001, 1)),
    "effective": (0o755, (0x2000001, 1)), "permitted": (0o755, (0x2000000, 0x21)),
}
for name, (mode, capabilities) in PROGRAMS.items():
    shutil.copy("/bin/bash", name); os.chmod(name, mode)
    if capabilities: os.setxattr(name, "security.capability", struct.pack("2I12x", *capabilities))
SHOW = ("while read -r line; do case $line in [UG]id*|Groups*|Cap*|NoNewPrivs*) echo $line; esac;"
    "done </proc/self/status")
def show():
    libc.capget(HEADER, sets := ctypes.create_string_buffer(24))
    print(sets.raw.hex(), [prctl(23, number) for number in (0, 5, 8, 40, 63)], prctl(7), prctl(39))
def start():
    print(program, uids, hex(allowed), no_new_privileges)
    for number in range(41): allowed >> number & 1 or prctl(24, number)
    prctl(8, 1); os.setgroups([3]); os.setresgid(*uids); os.setresuid(*uids); prctl(8, 0); show()
    print(capset(allowed, allowed, 0), no_new_privileges and prctl(38, 1)); show()
    script = f"{SHOW}; exec /proc/self/exe -pc '{SHOW}'"
    print(attempt(os.execve, program, [program, "-pc", script], {}))
for program in PROGRAMS:
    for uids in ((0, 0, 0), (1, 1, 1)):
        for allowed in (0, 1, 0x20, KEPT):
            for no_new_privileges in (False, True): in_child(start)
"""
MIXED_UIDS = """
shutil.copy("/bin/grep", "raw")
os.setxattr("raw", "security.capability", struct.pack("2I12x", 0x2000001, 1))
def step():
    libc.setfsuid(1); os.setresuid(*uids); prctl(38, 1)
    libc.capget(HEADER, sets := ctypes.create_string_buffer(24)); print(uids, sets.raw.hex())
    capset(0, 0, 0); os.execv("raw", ["raw", "-E", "^(Uid|Gid|Cap)", "/proc/self/status"])
for uids in ((0, 0, 0), (0, 1, 0), (1, 0, 0), (1, 2, 2)): in_child(step)
"""


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("program", [FILES, CREDENTIALS], ids=["files", "credentials"])
def test_generated_programs_get_the_kernels_answers(tmp_path, program: str, seed: int) -> None:
    compare_with_the_kernel(tmp_path, f"SEED = {seed}{START}{program}")


def test_after_runcs_set_up_a_program_has_the_kernels_credentials(tmp_path) -> None:
    compare_with_the_kernel(tmp_path, f"SEED = 0{START}{RUNC_SET_UP}")


def test_a_thread_whose_uids_differ_has_the_kernels_credentials(tmp_path) -> None:
    compare_with_the_kernel(tmp_path, f"SEED = 0{START}{MIXED_UIDS}", lines_min=32)


def compare_with_the_kernel(tmp_path, code: str, lines_min: int = 600) -> None:
    if os.statvfs(tmp_path).f_flag & os.ST_NOSUID:
        pytest.skip("the temporary directory is mounted with nosuid")
    native = f"{PRELUDE}os.chdir({str(tmp_path)!r})\n{code}"
    expected = run(sys.executable, "-uc", native).strip().splitlines()
    assert len(expected) >= lines_min
    assert Container(tmp_path).run(code).splitlines() == expected
