"""Builds the disks of the test VM: Debian 13, and this checkout installed from a wheel.

The system disk is cached. Building it takes a few minutes, and needs Debian's archive,
conda-forge and PyPI.
"""

import fcntl
import hashlib
import json
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.image_layers import Entry, digest_of, layer
from tests.support.paths import ROOT

CACHE = Path.home() / ".cache/pybernetes/hosts"
SUITE = "trixie"
PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
"""Debian's Python is too old for Pybernetes, so the VM gets this version from conda-forge."""
PACKAGES = (
    "linux-image-cloud-amd64",
    "systemd-sysv",
    "udev",
    "dbus-user-session",
    "libpam-systemd",
    "polkitd",
    "openssh-server",
    "sudo",
    "apparmor",
    "ufw",
    "firewalld",
    "nftables",
    "iptables",
    "docker.io",
    "docker-cli",
    "podman",
    "crun",
    "uidmap",
    "python3",
    "busybox-static",
    "curl",
    "jq",
    "make",
    "iproute2",
    "procps",
    "kmod",
)
OFF_AT_BOOT = (
    "docker",
    "docker.socket",
    "containerd",
    "firewalld",
    "nftables",
    "podman",
    "podman.socket",
    "podman-restart",
    "podman-auto-update",
    "podman-auto-update.timer",
    "apt-daily.timer",
)
VENV = "opt/checkout/.venv"
CHECKOUT_FILES = (
    "Makefile",
    "README.md",
    "pyproject.toml",
    "constraints.txt",
    "tools",
    "examples",
    "kind-action",
)
PIP_CONF = "[global]\nno-index = true\nfind-links = /wheels\nbreak-system-packages = true\n"

AGENT = r"""
import json, subprocess, tempfile
with open("/dev/virtio-ports/commands", "r+b", 0) as port, open(port.fileno(), "w") as replies:
    print("ready", file=replies, flush=True)
    for line in port:
        with tempfile.TemporaryFile() as output:  # a daemon may inherit it, and keep a pipe open
            code = subprocess.call(json.loads(line), stdout=output, stderr=output)
            output.seek(0)
            reply = [code, output.read().decode(errors="replace")]
        print(json.dumps(reply), file=replies, flush=True)
"""
"""The guest agent: reads one command per line, and responds with its exit code and output."""
AGENT_UNIT = """
[Unit]
After=ssh.service systemd-logind.service systemd-user-sessions.service opt-checkout.mount
[Service]
User=root
WorkingDirectory=/root
ExecStart=/usr/bin/python3 /usr/local/lib/agent.py
Restart=always
[Install]
WantedBy=multi-user.target
"""
SETUP = f"""
echo vm >/etc/hostname
printf '127.0.0.1 localhost\\n127.0.1.1 vm\\n' >/etc/hosts
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
echo 'LABEL=checkout /opt/checkout ext4 defaults' >/etc/fstab
useradd --create-home --shell /bin/bash dev
ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
install -D -o dev -m 600 /root/.ssh/id_ed25519.pub /home/dev/.ssh/authorized_keys
printf 'StrictHostKeyChecking no\\nLogLevel error\\nKexAlgorithms curve25519-sha256\\n' \
    >/root/.ssh/config
systemctl disable {" ".join(OFF_AT_BOOT)}
systemctl enable agent
/opt/python/bin/python3 -m venv /{VENV}
/{VENV}/bin/pip install --quiet --no-index --find-links /wheels -r /wheels/requirements.txt
ln -s /{VENV}/bin/pybernetes /opt/checkout/kubectl /usr/local/bin/
"""


def run(*command: object) -> None:
    subprocess.run([str(each) for each in command], check=True)


def system() -> Path:
    """Return the cache directory with `root`, its disk image `system.img`, and `vmlinuz`."""
    requirements = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    constraints = (ROOT / "constraints.txt").read_text()
    inputs = [Path(__file__).read_text(), PYTHON, constraints, *requirements]
    directory = CACHE / hashlib.sha256("\n".join(inputs).encode()).hexdigest()[:12]
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / "build.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "vmlinuz").exists():
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir()
            _build_system(directory, requirements)
    return directory


def _build_system(directory: Path, requirements: list[str]) -> None:
    root = directory / "root"
    python = directory / "python"
    wheels = directory / "wheels"
    _download(wheels, requirements)
    _bootstrap(root, wheels, PACKAGES)
    _install_python(root)
    (root / "usr/local/lib/agent.py").write_text(AGENT)
    (root / "etc/systemd/system/agent.service").write_text(AGENT_UNIT)
    run("chroot", root, "env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-ec", SETUP)
    images = root / "opt/images"
    images.mkdir()
    (images / "busybox.tar").write_bytes(_busybox_archive(root))
    # For `docker import`, in place of the base image of deploy/Dockerfile.
    _bootstrap(python, wheels, ("ca-certificates",))
    _install_python(python)
    (python / "etc/pip.conf").write_text(PIP_CONF)
    install = ("/opt/python/bin/pip", "install", "-qr", "/wheels/requirements.txt")
    run("chroot", python, "env", "-i", *install)
    run("tar", "-C", python, "-cf", images / "python.tar", ".")
    for each in (python, wheels):
        shutil.rmtree(each)
    _make_disk(root, directory / "system.img", "12G")
    shutil.copy(next(root.glob("boot/vmlinuz-*")), directory / "vmlinuz")


def _download(wheels: Path, requirements: list[str]) -> None:
    wheels.mkdir()
    (wheels / "requirements.txt").write_text("\n".join(requirements))
    options = ("--quiet", "--use-pep517", "-c", ROOT / "constraints.txt", "--wheel-dir", wheels)
    run(sys.executable, "-m", "pip", "wheel", *options, "hatchling", *requirements)


def _install_python(root: Path) -> None:
    """Install Python and pip into /opt/python of a root file system."""
    prefix = (f"--prefix={root}/opt/python", "--relocate-prefix=/opt/python", "--always-copy")
    packages = (f"python={PYTHON}", "pip")
    run("micromamba", "create", "--yes", "--quiet", "--channel=conda-forge", *prefix, *packages)
    # A program without bytecode takes minutes to start on the emulated processor.
    # The directory is named, because compileall would otherwise leave out the packages.
    library = f"/opt/python/lib/python{PYTHON}"
    run("chroot", root, "/opt/python/bin/python3", "-m", "compileall", "-q", library)


def _bootstrap(root: Path, wheels: Path, packages: tuple[str, ...]) -> None:
    options = [f"--dpkgopt=path-exclude=/usr/share/{each}/*" for each in ("doc", "man", "locale")]
    options.append(f"--include={','.join(packages)}")
    run("env", "INITRD=No", "mmdebstrap", "--quiet", "--variant=apt", *options, SUITE, root)
    shutil.copytree(wheels, root / "wheels")


def _busybox_archive(root: Path) -> bytes:
    """Return the image busybox:latest, as `docker save` writes it."""
    run("chroot", root, "sh", "-ec", "mkdir -p /box/bin /box/tmp; cp /bin/busybox /box/bin")
    run("chroot", root / "box", "/bin/busybox", "--install", "-s", "/bin")
    files = subprocess.check_output(["tar", "-C", root / "box", "-c", "."])
    shutil.rmtree(root / "box")
    config = {"os": "linux", "architecture": "amd64", "config": {"Cmd": ["sh"]}}
    config["rootfs"] = {"type": "layers", "diff_ids": [digest_of(files)]}
    manifest = [{"Config": "config.json", "RepoTags": ["busybox:latest"], "Layers": ["layer.tar"]}]
    return layer(
        Entry("layer.tar", files),
        Entry("config.json", json.dumps(config).encode()),
        Entry("manifest.json", json.dumps(manifest).encode()),
    )


def checkout(system: Path, disk: Path) -> None:
    """Write the disk that is mounted at /opt/checkout."""
    root = system / "root"
    with TemporaryDirectory(dir=system) as name:
        stage = Path(name) / "checkout"
        run("cp", "--archive", "--link", root / "opt/checkout", stage)
        run("cp", "-r", *(ROOT / each for each in CHECKOUT_FILES), stage)
        run("cp", "--dereference", shutil.which("kubectl"), stage)
        build = (sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", stage / "dist")
        subprocess.run(build, cwd=ROOT, check=True)
        install = f"/{VENV}/bin/pip install --quiet --no-index --no-deps /opt/checkout/dist/*.whl"
        script = 'mount --bind "$0" "$1/opt/checkout" && chroot "$1" env -i sh -c "$2"'
        run("unshare", "--mount", "sh", "-c", script, stage, root, install)
        for stamp in (".program", ".installed"):  # for the Makefile
            (stage / ".venv/bin" / stamp).touch()
        _make_disk(stage, disk, "1G", "-L", "checkout")


def _make_disk(files: Path, disk: Path, size: str, *options: str) -> None:
    run("mke2fs", "-q", "-t", "ext4", "-O", "^has_journal", *options, "-d", files, disk, size)
