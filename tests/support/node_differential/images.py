"""The images of the generated pods: busybox, and the scripts that a history drives.

A container learns its name from $ME. Its controls are files in /dev/shm, which its pod shares and
a reboot empties: it exits with the code that is written to ME.exit, and serves that directory on
$PORT for probes.
"""

import subprocess

from tests.support.image_layers import Entry, archive, busybox_program, folder, layer, link

PLAIN, CONFIGURED, MISSING = (
    f"localhost:1/{name}:1" for name in ("plain", "configured", "missing")
)
"""The second sets a user, an entry point, a directory and a stop signal."""

APP = r"""#!/bin/sh
shm=/dev/shm
leave() {
    [ -z "$MESSAGE" ] || echo "$MESSAGE; ended before:" $(cd $shm; ls | grep "$AFTER") >$LOG
    echo "leaving: $*"
    touch $shm/$ME.ended
    exit $1
}
LOG=${LOG:-/dev/termination-log} AFTER=${AFTER:-$ME.hook}
printf 'argument: %s\n' "$@"
look
[ -z "$EXIT" ] || leave $EXIT
for signal in TERM USR1; do trap "${ON_STOP:+leave $ON_STOP $signal}" $signal; done
[ -z "$ECHOES" ] || { exec 3<&0; { cat <&3; echo "end of input"; } & }
[ -p $shm/$ME.exit ] || mkfifo $shm/$ME.exit
httpd -p $PORT -h $shm
nc -ll -p $((PORT + 100)) -e serve </dev/null >/dev/null 2>&1 &
echo waiting
(read code <$shm/$ME.exit; exit $code) &
wait $!
leave $?
"""
LOOK = r"""#!/bin/sh
show() { name=$1; shift; "$@" 2>&1 </dev/null | sed "s|^|$name: |"; }
echo "user: $(id)"
echo "process: in $(pwd), umask $(umask), host $(hostname), init $(cat /proc/1/comm)"
env | sort | sed 's/^/env: /'
show limits grep -E '^(Cap...|NoNewPrivs|Seccomp):' /proc/self/status
for file in hosts resolv.conf hostname; do show $file cat /etc/$file; done
show files stat -c '%n %A %u:%g' . / /tmp /home/app /etc/hosts /dev/shm /dev/termination-log
echo "devices:" $(ls /dev)
awk '$5 ~ /^.(mnt|var|etc|dev.shm|sys$|proc$|$)/ {print "mount:", $5, substr($6, 1, 2)}' \
    /proc/self/mountinfo | sort
for path in $(find -L /mnt /var/run/secrets -name '..*' -prune -o -print 2>/dev/null | sort); do
    content=$([ "${path#/mnt}" = $path ] || head -c 200 $path 2>/dev/null)
    echo "volume: $(stat -L -c '%n %A %u:%g' $path)" $content
done
"""
SERVE = """#!/bin/sh
read request
case $request in
    echo) exec cat;;
    download) exec cat /dev/zero;;
    refuse) echo "too large";;
esac
"""
PASSWD = "root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n"
GROUP = "root:x:0:\napp:x:1000:\nlogs:x:55:app,root\n"


def archives() -> list[bytes]:
    """Return the images as `docker save` would."""
    applets = subprocess.check_output([busybox_program(), "--list"], text=True).split()
    scripts = {"app": APP, "look": LOOK, "serve": SERVE}
    files = layer(
        folder("bin"),
        folder("etc"),
        folder("tmp", 0o1777),
        folder("home"),
        folder("home/app", 0o750, 1000),
        Entry("bin/busybox", busybox_program().read_bytes(), mode=0o755),
        *(link(f"bin/{name}", "busybox") for name in applets if name != "busybox"),
        *(Entry(f"bin/{name}", text.encode(), mode=0o755) for name, text in scripts.items()),
        Entry("etc/passwd", PASSWD.encode()),
        Entry("etc/group", GROUP.encode()),
    )
    config = {"User": "app", "WorkingDir": "/home/app", "StopSignal": "SIGUSR1"}
    env = ["PATH=/bin", "FROM_IMAGE=image", "A=image"]
    return [
        archive(PLAIN, files, Cmd=["app", "of the image"]),
        archive(CONFIGURED, files, Entrypoint=["app"], Cmd=["default"], Env=env, **config),
    ]
