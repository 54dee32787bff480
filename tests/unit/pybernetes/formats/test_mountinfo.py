import os

from pybernetes.formats import mountinfo
from pybernetes.formats.mountinfo import Mounted
from tests.support.host_files import MOUNTINFO

TABLE = b"".join(line + b"\n" for line in MOUNTINFO.values())
ODD_PATH = os.fsdecode(b"/media/caf\xe9 - \r\x1c\n\\040")


def parsed(host: str) -> Mounted:
    [mounted] = mountinfo.parse(MOUNTINFO[host])
    return mounted


def test_the_mounts_of_real_hosts_are_parsed():
    assert [(mount.path, mount.type, mount.source) for mount in mountinfo.parse(TABLE)] == [
        ("/Docker/host", "9p", "drvfs"),
        ("/mnt/c", "9p", "C:\\"),
        ("/snap/core/12", "squashfs", "/dev/loop3"),
        ("/tank/home", "zfs", "tank/home"),
        ("/var/lib/lxcfs", "fuse.lxcfs", "lxcfs"),
        ("/nix/store", "ext4", "/dev/sda1"),
        ("/dev/cpuctl", "cgroup", "none"),
        ("/sys", "sysfs", "none"),
        ("/run/empty", "tmpfs", ""),
        ("/run/netns/a", "nsfs", "nsfs"),
        ("/srv/new", "ext4", "/dev/sda1"),
        (ODD_PATH, "vfat", "-"),
    ]
    assert r"path=C:\Program Files\Docker" in parsed("WSL with Docker Desktop").options
    assert parsed("empty source").options == "rw,size=4k"
    assert parsed("deleted source").root == "/srv/old"


def test_optional_fields_give_the_propagation():
    mounts = map(parsed, ("gVisor", "ZFS", "Snap", "namespace"))
    assert [(mount.is_shared, mount.is_slave) for mount in mounts] == [
        (False, False),
        (True, False),
        (False, True),
        (True, True),
    ]


def test_a_search_finds_a_path_in_its_escaped_form():
    assert mountinfo.parse(TABLE, containing=ODD_PATH) == [parsed("odd path")]


def test_formatting_escapes_as_the_kernel_does():
    mounts = mountinfo.parse(TABLE)
    assert mountinfo.parse(b"".join(map(mountinfo.format_line, mounts))) == mounts
    assert mountinfo.format_line(parsed("odd path")) == MOUNTINFO["odd path"] + b"\n"
    assert mountinfo.format_fstab_line(parsed("WSL with a drive")) == (
        b"C:\\134 /mnt/c 9p rw,noatime 0 0\n"
    )
