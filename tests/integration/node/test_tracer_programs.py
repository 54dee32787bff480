"""What real programs need from the tracer, each reduced to a few calls."""

import os
import select
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.linux import high_ports
from pybernetes.linux.pids import exit_descriptor
from tests.support.local_cluster import attempt
from tests.support.traced_container import Container


@pytest.fixture
def container(tmp_path: Path) -> Container:
    return Container(tmp_path)


def test_a_descriptor_changes_only_the_containers_copy(container: Container) -> None:
    before = (container.layer / "etc/code.py").stat()
    code = """
file = os.open("/etc/code.py", os.O_RDONLY)
os.fchmod(file, 0o600); os.utime(file, (7, 7)); os.fchmod(file, 0o700)
found = os.stat("/etc/code.py"); print(oct(found.st_mode), found.st_mtime)
"""
    assert container.run(code) == "0o100700 7.0"
    after = (container.layer / "etc/code.py").stat()
    assert (after.st_mode, after.st_mtime_ns) == (before.st_mode, before.st_mtime_ns)


@pytest.mark.parametrize("size", [4 << 20, 64 << 20], ids=["copied at the start", "copied up"])
def test_a_changed_sparse_file_keeps_its_holes(container: Container, size: int) -> None:
    with open(container.layer / "lastlog", "wb") as file:
        file.truncate(size)
        os.pwrite(file.fileno(), b"old", size // 2)
    container.reassemble()
    code = f"""
file = os.open("/lastlog", os.O_RDWR); os.write(file, b"new")
print(os.pread(file, 3, 0), os.pread(file, 3, {size // 2}), os.fstat(file).st_size)
"""
    assert container.run(code) == f"b'new' b'old' {size}"
    assert (container.scratch / "root/lastlog").stat().st_blocks * 512 < size // 4


@pytest.mark.parametrize(
    "names", [("a", "b", "c"), ("a", "etc/b.py"), ("a.py", "etc/b"), ("a.py", "b.py")], ids=" ".join
)
def test_a_write_changes_one_name_of_an_images_hard_link(container: Container, names) -> None:
    first, *others = names
    (container.layer / first).write_text("old")
    for name in others:
        os.link(container.layer / first, container.layer / name)
    container.reassemble()
    code = f"""
paths = [pathlib.Path(name) for name in {names}]
print(*[path.stat().st_nlink for path in paths])
paths[0].write_text("new"); print(*[path.read_text() for path in paths])
"""
    link_counts, contents = container.run(code).splitlines()
    assert link_counts.split() == [str(len(names))] * len(names)
    assert contents.split() == ["new"] + ["old"] * len(others)
    assert (container.layer / first).read_text() == "old"


def test_new_files_in_dev_are_not_the_hosts(container: Container, tmp_path: Path) -> None:
    names = [f"/dev/{x}{tmp_path.name}" for x in ("", "shm/")]
    code = f"print([open(x, 'w').write('ab') for x in {names}], file=open('/dev/stdout', 'a'))"
    assert container.run(code) == "[2, 2]"
    assert [*filter(os.path.exists, names)] == []


def test_a_sub_path_outlasts_its_config_maps_update(container: Container, tmp_path: Path) -> None:
    (version := tmp_path / "..2026_01_01").mkdir()
    (version / "key").write_text("first")
    container.mounts.append({"source": f"{version}/key", "target": "/key", "read_only": True})
    assert container.run("print(open('/key').read())") == "first"
    shutil.rmtree(version)
    assert container.run("print(open('/key').read())") == "first"


PROGRAMS = {
    "setpriv": (
        "os.system('setpriv --reuid 5 --regid 6 --groups 7 --nnp --inh-caps=-all'"
        " ' --bounding-set=-all grep -E \"^(Uid|Groups|CapBnd|NoNew)\" /proc/self/status | xargs')",
        "Uid: 5 5 5 5 Groups: 7 CapBnd: 0000000000000000 NoNewPrivs: 1",
    ),
    "chroot": (
        "os.chroot('/etc'); os.chdir('/../'); os.symlink('/file', 'link')\n"
        "print(os.getcwd(), open('../link').read(), os.path.exists('/etc'))",
        "/ image False",
    ),
    "root and a mode of 0": (
        "os.mkdir('/d', 0); os.close(os.open('/d/f', os.O_CREAT, 0))\n"
        "open('/d/f', 'a').write('x')\n"
        "print(open('/d/f').read(), oct(os.stat('/d/f').st_mode), os.listxattr('/d/f'))",
        "x 0o100000 []",
    ),
    "a mode that an ACL sets": (
        "os.system('cd /etc; chown 5 file; chmod 400 file; cp -p file x; echo >>x')\n"
        "os.system('stat -c %u:%a /etc/x')",
        "5:400",
    ),
    "a reader of an image's file": (
        "(old := open('/etc/file')).read(); os.system('echo -n more >>/etc/file')\n"
        "print(old.read())",
        "more",
    ),
    "links of an image's file": ("print(os.stat('/etc/code.py').st_nlink)", "1"),
    "devices": ("print({'null', 'urandom'} - {*os.listdir('/dev')})", "set()"),
    "audit log": ("print(attempt(socket.socket, socket.AF_NETLINK, 3, 9))", "EPROTONOSUPPORT"),
    "execveat": ("os.execve(os.open('/bin/echo', os.O_PATH), ['echo', 'hi'], {})", "hi"),
    "a program that becomes a directory": (
        "os.system('cp /bin/echo t; ./t 1; rm t; mkdir t; cp /bin/echo t/t; t/t 2')",
        "1\n2",
    ),
    "a deep tree": (
        "for _ in range(30): os.mkdir('d' * 200); os.chdir('d' * 200)\n"
        "os.chdir('/'); print(os.system('rm -r d?????*'))",
        "0",
    ),
    "a deleted working directory": (
        "os.mkdir('d'); os.chdir('d'); os.rmdir('/d'); print(attempt(os.getcwd), os.listdir())",
        "ENOENT []",
    ),
    "a deleted program that runs itself": (
        "os.system('cp /bin/sh x; ./x -c \"rm x; exec /proc/self/exe -c pwd\"')",
        "/",
    ),
    "a descriptor of a replaced file": (
        "old = open('/etc/code.py'); os.rename('/etc/file', old.name)\n"
        "print(attempt(os.chmod, old.fileno(), 0), oct(os.stat(old.name).st_mode & 0o600))",
        "ESTALE 0o600",
    ),
    "credentials in a message": (
        "os.setgid(6); os.setuid(5); a, b = socket.socketpair(); b.setsockopt(1, 16, 1)\n"
        "a.sendmsg([b'x'], [(1, 2, struct.pack('iII', os.getpid(), 5, 6))])\n"
        "print(struct.unpack('4xII', b.recvmsg(1, 32)[1][0][2]))",
        "(5, 6)",
    ),
    "a parent that is killed while it forks": (
        "for _ in range(30):\n"
        "    loop = subprocess.Popen(['sh', '-c', 'while :; do (echo); done'], stdout=-1)\n"
        "    loop.stdout.read(3); loop.kill(); loop.communicate()\n"
        "print(open('/proc/sys/kernel/hostname').read())",
        "web",
    ),
    "the end of the ancestors": ("print(open('/proc/1/stat').read().split(') ')[1][2])", "0"),
    "replies to datagrams": (
        "a, b = (socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) for _ in 'ab')\n"
        "a.bind('/etc/a'); b.bind('b'); b.sendmsg([b'?'], [], 0, '/etc/a')\n"
        "a.sendto(b'!', sender := a.recvfrom(1)[1]); b.connect('etc/a')\n"
        "print(sender, b.recvmsg(1)[::3], b.getpeername())",
        "b (b'!', '/etc/a') /etc/a",
    ),
    "namespaces": ("print(os.path.exists('/proc/self/ns/net'))", "True"),
    "name of a socket": (
        "(s := socket.socket(socket.AF_UNIX)).bind('/etc/s'); print(s.getsockname())",
        "/etc/s",
    ),
    "replaced program": (
        "for x in ('true', 'false'): print(subprocess.call(shutil.copy2(f'/bin/{x}', '/x')))",
        "0\n1",
    ),
    "vfork from new threads": (
        "def size():\n"
        "    for _ in range(20):\n"
        "        (t := threading.Thread(target=os.system, args=[':'])).start(); t.join()\n"
        "        while len(os.listdir('/proc/self/task')) > 1: pass\n"
        "    return int(open('/proc/self/statm').read().split()[5])\n"
        "first = size(); print(size() - first < 20)",
        "True",
    ),
}


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_gets_the_kernels_answer(container: Container, name: str) -> None:
    code, output = PROGRAMS[name]
    assert container.run(code) == output


def test_a_write_that_a_reader_would_miss_is_refused(container: Container) -> None:
    code = """
old = open("/etc/code.py")
print(attempt(open, old.name, "a"), os.utime(old.name), attempt(open, old.name, "a"))
old.close(); open(old.name, "a")
"""
    assert container.run(code) == "ETXTBSY None ETXTBSY"
    refused = (container.scratch / "refused").read_text()
    assert refused == "writing to '/etc/code.py' while the image's copy is open\n"


def test_truncating_an_open_file_of_a_read_only_root_gives_erofs(container: Container) -> None:
    container.spec["read_only_root"] = True
    code = "reader = open('/etc/code.py'); print(attempt(os.truncate, reader.name, 0))"
    assert container.run(code) == "EROFS"


def test_a_generated_file_of_a_read_only_root_is_read_only(container: Container) -> None:
    container.spec |= {"read_only_root": True, "files": {"/etc/hostname": "web"}}
    assert container.run("print(attempt(open, '/etc/hostname', 'w'))") == "EROFS"


def test_an_images_volume_is_writable_except_in_a_read_only_volume(
    container: Container, tmp_path: Path
) -> None:
    (tmp_path / "volume/inner").mkdir(parents=True)
    container.mounts.append({"source": f"{tmp_path}/volume", "target": "/data", "read_only": True})
    container.spec |= {"read_only_root": True, "volumes": ["/cache", "/data", "/data/inner"]}
    code = f"for path in {container.spec['volumes']}: print(attempt(os.mkdir, path + '/new'))"
    assert container.run(code).split() == ["None", "EROFS", "EROFS"]


def test_each_mount_of_a_volume_keeps_its_path(container: Container, tmp_path: Path) -> None:
    (tmp_path / "volume/sub").mkdir(parents=True)
    for target, source in {"/a": "volume", "/etc/b": "volume", "/c": "volume/sub"}.items():
        mount = {"source": f"{tmp_path}/{source}", "target": target, "read_only": target == "/c"}
        container.mounts.append(mount)
    code = """
for path in ("/a", "/etc/b", "/a/sub", "/c"):
    os.chdir("/"); directory = os.open(path, os.O_DIRECTORY); os.fchdir(os.dup(directory))
    made = attempt(os.makedirs, "x/y", exist_ok=True)
    print(os.getcwd(), made, os.access("../file", os.R_OK, dir_fd=directory))
print([x.split()[4:6] for x in open("/proc/self/mountinfo") if "/volume" in x])
"""
    assert container.run(code).splitlines() == [
        "/a None False",
        "/etc/b None True",
        "/a/sub None False",
        "/c None False",
        str([["/a", "rw"], ["/c", "ro"], ["/etc/b", "rw"]]),
    ]
    assert container.run("os.chdir('/c'); print(attempt(os.mkdir, 'z'))") == "EROFS"


def test_a_descriptor_stays_in_its_volume_on_the_hosts_files(container: Container) -> None:
    mount = {"source": str(container.layer), "target": "/volume", "read_only": True}
    container.spec |= {"layers": [], "mounts": [mount]}
    code = "print(attempt(os.mkdir, 'x', dir_fd=os.open('/volume', os.O_DIRECTORY)))"
    assert container.run(code) == "EROFS"


def test_a_port_that_the_host_has_taken_is_diverted(container: Container, tmp_path: Path) -> None:
    container.spec |= {"ip": "127.250.1.2", "diverted_ports": f"{tmp_path}/diverted"}
    with socket.create_server(("", 0)) as taken:
        port = taken.getsockname()[1]
        code = f"""
server = socket.create_server(("", {port}))
for host in ("127.0.0.1", "127.250.1.2"):
    client = socket.socket(); client.connect((host, {port}))
    print(*client.getpeername(), server.accept()[0].getsockname()[1])
print(*server.getsockname())
"""
        lines = [f"127.0.0.1 {port} {port}", f"127.250.1.2 {port} {port}", f"0.0.0.0 {port}"]
        assert container.run(code).splitlines() == lines
    ports = high_ports.Ports(f"{tmp_path}/diverted", high_ports=False)
    assert ports.real("127.250.1.2", port) in high_ports.SPARE_PORTS
    assert ports.real("127.250.1.2", port, is_tcp=False) == ports.real("127.0.0.1", port) == port


def test_a_socket_for_the_cluster_has_the_containers_ip(container: Container) -> None:
    container.spec["ip"] = "127.250.1.2"
    code = """
for host in ("127.96.0.1", "127.0.0.1"):
    (client := socket.socket(type=socket.SOCK_DGRAM)).connect((host, 6379))
    print(client.getsockname()[0], socket.create_server(("", 0)).getsockname()[0])
"""
    assert container.run(code).split() == ["127.250.1.2", "0.0.0.0", "127.0.0.1", "0.0.0.0"]


def test_a_port_of_an_earlier_server_can_be_chosen_again(container: Container) -> None:
    container.spec["ip"] = "127.250.1.2"
    code = """
server = socket.create_server(("127.0.0.1", 0))
ports = {x[9]: int(x[1][-4:], 16) for x in [*map(str.split, open("/proc/net/tcp"))][1:]}
socket.create_server(("", ports[str(os.stat(server.fileno()).st_ino)])).close()
print(socket.socket().connect_ex(server.getsockname()))
"""
    assert container.run(code) == "0"


def test_a_server_for_only_ipv6_is_reached_on_localhost(container: Container) -> None:
    if attempt(
        sys.executable, "-c", "import socket; socket.socket(10).bind(('::1', 0))"
    ).returncode:
        pytest.skip("the host has no IPv6")
    container.spec["ip"] = "127.250.1.2"
    code = """
server = socket.create_server(("::", 8080), family=socket.AF_INET6)
(client := socket.socket(socket.AF_INET6)).connect(("::1", 8080))
print(client.getpeername()[:2], server.getsockname()[:2])
"""
    assert container.run(code) == "('::1', 8080) ('::', 8080)"


def test_sendmmsg_counts_an_empty_datagram_as_sent(container: Container) -> None:
    code = """
server = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
server.bind("/etc/server")
address = ctypes.create_string_buffer(struct.pack("H", socket.AF_UNIX) + b"/etc/server")
mmsghdr = ctypes.create_string_buffer(64)
struct.pack_into("PI", mmsghdr, 0, ctypes.addressof(address), len(address))
client = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
print(libc.sendmmsg(client.fileno(), mmsghdr, 1, 0), server.recv(1, socket.MSG_DONTWAIT))
"""
    assert container.run(code) == "1 b''"


def test_a_process_has_the_name_by_which_it_was_started(container: Container) -> None:
    code = "os.symlink('/bin/cat', '/other'); os.execv('/other', ['cat', '/proc/self/comm'])"
    assert container.run(code) == "other"


def test_a_peer_has_its_user_in_the_container(container: Container) -> None:
    code = """
os.setgid(6); os.setuid(5)
ids = socket.socketpair()[0].getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
print(struct.unpack("4xII", ids))
"""
    assert container.run(code) == "(5, 6)"


def test_a_commands_background_process_runs_until_the_container_exits(container: Container) -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as first:
        script = "mkfifo /in /out; while :; do cat /in >/out; done >/dev/null 2>&1 & echo $!"
        exited = exit_descriptor(int(container.run(f"os.system({script!r})", first.pid)))
        code = "out = open('/out'); pathlib.Path('/in').write_text('hi'); print(out.read(2))"
        assert container.run(code) == "hi"
    assert select.select([exited], [], [], 60)[0] == [exited]
    os.close(exited)
