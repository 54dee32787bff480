"""Files in the shapes that real hosts have, with our own names and numbers.

Each comment names the public report, on GitHub, in which the shape appeared.
"""

MOUNTINFO = {
    # docker/for-win#13318: 9p does not escape the space in its options.
    "WSL with Docker Desktop": rb"71 20 0:90 / /Docker/host rw,noatime - 9p drvfs"
    rb" rw,dirsync,aname=drvfs;path=C:\Program Files\Docker\Docker\resources;symlinkroot=/mnt/",
    # docker/for-win#13955: newer versions also have an escaped source.
    "WSL with a drive": rb"72 20 0:91 / /mnt/c rw,noatime - 9p C:\134 rw,aname=drvfs;path=C:\;",
    # canonical/lxd#9492
    "Snap": b"73 20 7:3 / /snap/core/12 ro,nodev,relatime master:9 - squashfs /dev/loop3 ro",
    # canonical/lxd-pkg-snap#61
    "ZFS": b"74 20 0:92 / /tank/home rw,noatime shared:4 - zfs tank/home rw,xattr,noacl",
    "LXC": b"75 20 0:93 / /var/lib/lxcfs rw,nosuid master:8 - fuse.lxcfs lxcfs rw,allow_other",
    # NixOS/nix#9705
    "NixOS": b"76 20 8:1 /nix/store /nix/store ro,relatime,idmapped - ext4 /dev/sda1 rw",
    # kiwix/kiwix-android#1663: cgroups are mounted outside /sys.
    "Android": b"82 20 0:97 / /dev/cpuctl rw,relatime master:5 - cgroup none rw,cpu",
    # Seen in runsc: an empty field follows the options.
    "gVisor": b"77 20 0:94 / /sys rw  - sysfs none rw,dentry_cache_limit=1000",
    # The kernel prints these for `mount ""`, `ip netns add`, and a deleted source.
    "empty source": b"78 20 0:95 / /run/empty rw,relatime - tmpfs  rw,size=4k",
    "namespace": b"79 20 0:4 net:[4026532500] /run/netns/a rw shared:2 master:3 - nsfs nsfs rw",
    "deleted source": b"80 20 8:1 /srv/old//deleted /srv/new rw - ext4 /dev/sda1 rw",
    "odd path": b"81 20 0:96 / /media/caf\xe9\\040-\\040\r\x1c\\012\\134040 rw - vfat - rw",
}

MEMINFO = (
    # shirou/gopsutil#1002: a router's kernel begins with a table.
    "        total:    used:    free:\nMem:  2048000 1024000 1024000\n"
    "MemTotal:           2000 kB\nMemAvailable:        500 kB\nHugePages_Total:       0\n"
    # giampaolo/psutil#2809: on arm64, no space precedes a large number.
    "ShadowCallStack:12345678 kB\n"
    # giampaolo/psutil#2319: in LXC, the file can have zero bytes.
    "\0\0\0\0"
)

# microsoft/WSL#8993: only the search line ends with a carriage return.
RESOLV_CONF = "# generated\nnameserver 192.0.2.1\nsearch a.example b.example\r\noptions ndots:2\n"

# microsoft/WSL#9642: the byte order mark of Windows' file is in the middle.
HOSTS = "127.0.0.1\tlocalhost\n\ufeff\n192.0.2.7\thost.docker.internal\n"

# moby/moby#20725 has comments, and moby/moby#40926 a UID in place of a name.
SUBUID = "# managed\n\nbob:100000:65536\n1000:200000:65536\nann:400000:10\n"

OS_RELEASE = 'NAME=Example\nPRETTY_NAME="Example \\"Linux\\" 1.0"\n'
STATUS = "Name:\t\r\x1cPPid:\t9\nState:\tS (sleeping)\nPPid:\t7\nGroups:\t \nNSpid:\t42\t1\n"
CGROUP = "4:cpu,cpuacct:/a:b\n1:name=systemd:/\n0::/odd\r name \n"
CPU_STAT = "cpu  10 1 5 1000 50 2 3 4 7 7\ncpu0 1 1 1 1\nbtime 1700000000\n"
ID_MAP = "         0       1000          1\n         1     100000      65536\n"
NET_DEV = "Inter-| Receive\n face |bytes\n  eth0:1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16\n"
