"""The host requirements of this repository's tests, and how to install them.

A test declares them with `@pytest.mark.needs("etcd", "root")`; a fixture calls `require("etcd")`. A
test with an unmet requirement is skipped, or fails if the environment has `CI=true`.
"""

import functools
import os
import platform
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable
from ctypes.util import find_library
from importlib.util import find_spec
from pathlib import Path

import pytest

from pybernetes.linux import landlock
from pybernetes.primitives.dataclass import dataclass
from tests.support.paths import ROOT

SKIP_PREFIX = "missing: "
PROBE_S = 60.0
DEBIAN_GOPATH = Path("/usr/share/gocode")
BUILDKIT = os.environ.get("BUILDKIT", "")
"""The directory into which tools/fetch-buildkit.sh has unpacked a recent Docker Engine."""
CNI_PLUGINS = Path("/usr/lib/cni")
POSTGRESQL = Path("/usr/lib/postgresql")
GRPC_JS = Path(__file__).parents[2] / "examples/grpc/node/node_modules/@grpc/grpc-js"
AXE = Path(__file__).parents[2] / "tools/console/node_modules/axe-core/axe.min.js"
ELF_HEADERS_BYTES = 4096
"""A dynamically linked program names its loader within these first bytes."""
ON_HOST = frozenset({"docker", "package-index"})
"""What a worker loses with the host's namespaces; see suite/namespaces.py."""

has_left_host = False


@dataclass(frozen=True, slots=True)
class Requirement:
    """A program, library or privilege. By default: a program of the same name on the PATH."""

    package: str = ""
    """The Debian package that provides the requirement."""
    advice: str = ""
    """Instructions other than installing a package."""
    check: Callable[[], bool] | None = None
    implies: tuple[str, ...] = ()
    required_in_ci: bool = True


def kube_program(name: str) -> str | None:
    """Return the path of kube-NAME, from $KUBE_NAME or the PATH; None if it is not installed."""
    return shutil.which(os.environ.get(name.upper().replace("-", "_")) or name)


def _output(*command: str) -> str | None:
    """Return a command's stdout, or None if the command is missing or fails."""
    if shutil.which(command[0]) is None:
        return None
    result = subprocess.run(command, capture_output=True, text=True, timeout=PROBE_S, check=False)
    return result.stdout if result.returncode == 0 else None


def _at_least(version: tuple[int, int], *command: str) -> bool:
    match = re.search(r"v(\d+)\.(\d+)", _output(*command) or "")
    return match is not None and (int(match[1]), int(match[2])) >= version


def _has_static_busybox() -> bool:
    path = shutil.which("busybox")
    return path is not None and b"/ld-" not in Path(path).read_bytes()[:ELF_HEADERS_BYTES]


def _has_grpc_go() -> bool:
    programs = ("go", "protoc-gen-go", "protoc-gen-go-grpc")
    libraries = ("google.golang.org/grpc", "github.com/golang/protobuf/proto/registry.go")
    return all(map(shutil.which, programs)) and all(
        (DEBIAN_GOPATH / "src" / each).exists() for each in libraries
    )


def _has_git_history() -> bool:
    is_clone = (ROOT / ".git").exists()  # another repository may enclose an sdist
    is_shallow = _output("git", "-C", str(ROOT), "rev-parse", "--is-shallow-repository")
    return is_clone and is_shallow == "false\n"


def _oracle(module: str) -> Requirement:
    """Return the requirement of a library that pyproject.toml leaves out for lack of a wheel."""
    return Requirement(
        advice="use Python 3.14 or older",
        check=lambda: bool(find_spec(module)),
        required_in_ci=sys.version_info < (3, 15),
    )


UNSHARE = (
    *("unshare", "--map-root-user", "--net", "--mount-proc", "--pid", "--kill-child", "sh", "-c"),
    'mount -t tmpfs none /run && mount -t tmpfs none /sys/fs && exec "$@"',
    "sh",
)
"""A command prefix: run as root of new namespaces, without the host's /run and cgroups."""
OLD_PYTHON = Path("/usr/bin/python3.11")
"""A Python for software that is older than this checkout, such as our first releases.

Every user can run it.
"""
CLIENTS = "run `make clients` for kubectl 1.36 and helm 4"
REQUIREMENTS = {
    "root": Requirement(advice="run as root", check=lambda: os.geteuid() == 0),
    "kubectl": Requirement(
        advice=CLIENTS, check=lambda: _at_least((1, 36), "kubectl", "version", "--client")
    ),
    "helm": Requirement(
        advice=CLIENTS, check=lambda: _at_least((4, 0), "helm", "version", "--short")
    ),
    "docker": Requirement(
        "docker.io",
        "start dockerd",
        check=lambda: _output("docker", "version") is not None,
        implies=("root", "busybox"),
    ),
    "git-history": Requirement(
        advice="use a git clone, and `git fetch --unshallow`", check=_has_git_history
    ),
    "fish": Requirement("fish"),
    "zsh": Requirement("zsh"),
    "dockerd": Requirement("docker.io", implies=("root", "busybox")),
    "containerd": Requirement("containerd", implies=("root", "busybox", "ctr")),
    "ctr": Requirement("containerd"),
    "busybox": Requirement("busybox-static", check=_has_static_busybox),
    "boto3": Requirement(advice="pip install boto3", check=lambda: bool(find_spec("boto3"))),
    "cel-expr-python": _oracle("cel_expr_python"),
    "etcd-client-py": _oracle("etcd_client"),
    "package-index": Requirement(check=lambda: True),
    "curl": Requirement("curl"),
    "docker-registry": Requirement("docker-registry"),
    "etcd": Requirement("etcd-server"),
    "etcdctl": Requirement("etcd-client"),
    "grpc-go": Requirement(
        "golang-go golang-google-grpc-dev golang-github-golang-protobuf-1-5-dev protoc-gen-go "
        "protoc-gen-go-grpc",
        check=_has_grpc_go,
    ),
    "grpc-js": Requirement(
        advice="run `npm install` in examples/grpc/node",
        check=lambda: bool(shutil.which("node")) and GRPC_JS.is_dir(),
    ),
    "micromamba": Requirement(advice="install micromamba", required_in_ci=False),
    "gcc": Requirement("gcc libc6-dev"),
    "jq": Requirement("jq"),
    "sysctl": Requirement("procps"),
    "ip": Requirement("iproute2"),
    "iperf3": Requirement("iperf3"),
    "iptables": Requirement("iptables"),
    "nft": Requirement("nftables"),
    "libseccomp": Requirement("libseccomp2", check=lambda: bool(find_library("seccomp"))),
    "mkfs.ext4": Requirement("e2fsprogs"),
    "mkfs.xfs": Requirement("xfsprogs", required_in_ci=False),
    "newuidmap": Requirement("uidmap"),
    "postgres": Requirement("postgresql", check=lambda: any(POSTGRESQL.glob("*/bin/postgres"))),
    "redis-server": Requirement("redis-server"),
    "prometheus-alertmanager": Requirement("prometheus-alertmanager"),
    "node": Requirement("nodejs"),
    "openssl": Requirement("openssl"),
    "prometheus": Requirement("prometheus"),
    "promtool": Requirement("prometheus"),
    "runsc": Requirement("runsc", implies=("root", "setpriv")),
    "bindfs": Requirement("bindfs", implies=("root",)),
    "setfacl": Requirement("acl"),
    "setpriv": Requirement("util-linux"),
    "setsid": Requirement("util-linux"),
    "sudo": Requirement("sudo"),
    "systemd": Requirement(
        "systemd",
        check=lambda: os.path.exists("/lib/systemd/systemd"),
        implies=("root", "setpriv", "cgroup-v1"),
    ),
    "victoria-metrics": Requirement("victoria-metrics"),
    "mmdebstrap": Requirement("mmdebstrap"),
    "qemu-system-x86_64": Requirement("qemu-system-x86"),
    "chromium": Requirement("chromium"),
    "axe": Requirement(advice="run `make console-tools`", check=AXE.exists),
    # Debian does not package these, so a CI machine may have no way to get them.
    "namespaces": Requirement(
        advice="run as root, with CAP_SYS_ADMIN",
        check=lambda: _output("unshare", "--net", "--mount", "true") is not None,
        implies=("root",),
        required_in_ci=False,
    ),
    "loop-device": Requirement(
        "util-linux",
        "allow loop devices",
        check=lambda: bool(shutil.which("fsfreeze") and _output("losetup", "--find")),
        implies=("root", "mkfs.ext4"),
        required_in_ci=False,
    ),
    "landlock": Requirement(
        advice="use Linux 5.19 or newer, with Landlock enabled",
        check=lambda: sys.platform == "linux" and landlock.is_available(),
        required_in_ci=False,
    ),
    "user-namespaces": Requirement(
        advice="allow unprivileged user namespaces",
        check=lambda: _output(*UNSHARE, "true") is not None,
        required_in_ci=False,
    ),
    "python3.11": Requirement(advice="install Debian 12's python3.11", check=OLD_PYTHON.exists),
    "glibc-2.39": Requirement(
        advice="use a distribution with glibc 2.39",
        check=lambda: [*map(int, re.findall(r"\d+", platform.libc_ver()[1]))] >= [2, 39],
        required_in_ci=False,
    ),
    "cgroup-v1": Requirement(
        advice="boot with cgroup v1",
        check=lambda: os.path.isdir("/sys/fs/cgroup/systemd"),
        required_in_ci=False,
    ),
    "actionlint": Requirement(advice="install actionlint", required_in_ci=False),
    "buildkit": Requirement(
        advice="run `tools/fetch-buildkit.sh DIRECTORY`, and set BUILDKIT to it",
        check=lambda: bool(BUILDKIT) and os.path.exists(f"{BUILDKIT}/usr/sbin/dockerd"),
        implies=("containerd", "ip", "namespaces"),
        required_in_ci=bool(BUILDKIT),
    ),
    "recent-docker": Requirement(
        advice="run `tools/fetch-buildkit.sh DIRECTORY`, and set BUILDKIT to it",
        check=lambda: bool(BUILDKIT) and os.path.exists(f"{BUILDKIT}/usr/bin/containerd"),
        implies=("dockerd", "iptables", "systemd"),  # the host's Docker brings runc
        required_in_ci=False,
    ),
    "coredns": Requirement(advice="install coredns", required_in_ci=False),
    "docker-compose": Requirement(advice="install Docker Compose 2", required_in_ci=False),
    "minio": Requirement(advice="install minio-server", required_in_ci=False),
    "grpcurl": Requirement(advice="install grpcurl", required_in_ci=False),
    "tilt": Requirement(advice="install tilt", required_in_ci=False),
    "kube-apiserver": Requirement(
        advice="set KUBE_APISERVER to a kube-apiserver binary",
        check=lambda: bool(kube_program("kube-apiserver")),
        required_in_ci=False,
    ),
    "kube-controller-manager": Requirement(
        advice="set KUBE_CONTROLLER_MANAGER to a kube-controller-manager binary",
        check=lambda: bool(kube_program("kube-controller-manager")),
        required_in_ci=False,
    ),
    "kubelet": Requirement(
        "containernetworking-plugins",
        "set KUBELET to a kubelet binary, with Kubernetes' other programs beside it",
        check=lambda: bool(kube_program("kubelet")) and CNI_PLUGINS.is_dir(),
        implies=("containerd", "etcd", "kubectl", "ip", "nft", "iptables", "cgroup-v1"),
        required_in_ci=False,
    ),
    "kube-scheduler": Requirement(
        advice="set KUBE_SCHEDULER to a kube-scheduler binary",
        check=lambda: bool(kube_program("kube-scheduler")),
        required_in_ci=False,
    ),
}
RUNTIMES = {"process": ("root",), "docker": ("docker",), "cri": ("containerd",)}
"""The requirements of each container runtime for pod network and mount isolation."""


@functools.cache
def _is_met(name: str) -> bool:
    check = REQUIREMENTS[name].check
    return check() if check else shutil.which(name) is not None


def unmet(*names: str) -> list[str]:
    """Return the requirements, implied ones included, that this machine does not meet."""
    missing = {name for name in names if not _is_met(name)}
    for name in names:
        missing.update(unmet(*REQUIREMENTS[name].implies))
    return sorted(missing)


def needs_root(*names: str) -> bool:
    """Return whether any of the requirements is root, or implies it."""
    return any(name == "root" or needs_root(*REQUIREMENTS[name].implies) for name in names)


def declared(item: pytest.Item) -> list[str]:
    """Return the requirements that a test's markers name."""
    names = [name for marker in item.iter_markers("needs") for name in marker.args]
    return [*names, "docker"] if item.get_closest_marker("docker") else names


def require(*names: str) -> None:
    """Skip the current test unless all requirements are met; with `CI=true`, fail it."""
    __tracebackhide__ = True
    if has_left_host and (lost := sorted(ON_HOST.intersection(names))):
        pytest.fail(f"{lost[0]} is on the host: declare it with a `needs` marker", pytrace=False)
    if not (missing := unmet(*names)):
        return
    reason = SKIP_PREFIX + ", ".join(missing)
    if os.environ.get("CI") == "true" and any(REQUIREMENTS[n].required_in_ci for n in missing):
        pytest.fail(f"{reason} (CI=true forbids skipping): {remedy(missing)}", pytrace=False)
    pytest.skip(reason, allow_module_level=True)


def require_runtime(kind: str) -> None:
    """Check the requirements of a container runtime; "fake" and "plain" have none."""
    __tracebackhide__ = True
    require(*RUNTIMES.get(kind, ()))


def remedy(names: Iterable[str]) -> str:
    """Return a one-line instruction for meeting the requirements."""
    requirements = [REQUIREMENTS[name] for name in names]
    packages = sorted({each.package for each in requirements if each.package})
    install = [f"apt-get install {' '.join(packages)}"] if packages else []
    return "; ".join(install + sorted({each.advice for each in requirements if each.advice}))
