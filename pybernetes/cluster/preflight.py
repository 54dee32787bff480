"""Preflight checks before a cluster starts; each problem gets one clear message.

A service's modules are imported only by the check that needs them, so that `up` starts quickly.
"""

import errno
import fcntl
import os
import shutil
import socket
import struct
import sys
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from pybernetes.component.config import ConfigError
from pybernetes.component.config import parse as parse_flags
from pybernetes.linux import capabilities, is_gvisor
from pybernetes.machinery.host_restrictions import Restriction

from . import mounts
from .networks import conflicts, load_balancer_problems
from .plan import host_of
from .settings import DEFAULTS, SCALE_DOWN, flag_of
from .spec import ClusterError, ClusterSpec

SIOCGIFFLAGS = 0x8913
IFF_UP = 1


def is_privileged() -> bool:
    """Return whether this process has CAP_NET_ADMIN and CAP_SYS_ADMIN, and can use them."""
    return not is_gvisor() and capabilities.has(capabilities.NET_ADMIN, capabilities.SYS_ADMIN)


def check(spec: ClusterSpec, listening: Collection[str] = ()) -> None:
    """Raise ClusterError with every problem found.

    `listening` has the names, as in `spec.ports`, of ports that the cluster has bound already. They
    are not checked.
    """
    problems = [
        *_installation_problems(),
        *_data_dir_problems(spec),
        *_image_store_problems(),
        *_loopback_problems(),
        *_port_problems(spec, listening),
        *_network_problems(spec),
        *(f"--load-balancer-cidr: {problem}" for problem in load_balancer_problems(spec)),
        *_simulated_config_problems(spec),
    ]
    if problems:
        raise ClusterError("\n".join(problems))


def require_mount_sources(spec: ClusterSpec) -> None:
    """Raise ClusterError if the host lacks the path of a --mount."""
    for path in mounts.host_paths(spec.mounts):
        try:
            os.stat(path)
        except OSError as error:
            raise ClusterError(f"--mount: {path}: {error.strerror}") from error


def check_flags(spec: ClusterSpec, explicit_fields: Collection[str]) -> None:
    """Raise ClusterError for an unknown controller, or an unusable file or container runtime.

    This runs before the spec is saved, and checks only `explicit_fields`, the settings on the
    command line.
    """
    for name in SCALE_DOWN:  # the settings that only matter to the cluster autoscaler
        is_customized = name in explicit_fields and getattr(spec, name) != getattr(DEFAULTS, name)
        if is_customized and not with_node_groups(spec).has_autoscaler:
            flag = flag_of(name)
            raise ClusterError(f"{flag} needs --max-nodes, or a simulated group with `max`")
    if "controllers" in explicit_fields:
        from pybernetes.services.controller.config import Config

        try:
            parse_flags(Config, "pybernetes-controller", [f"--controllers={spec.controllers}"], {})
        except ConfigError as error:
            raise ClusterError(str(error)) from error
    if "scheduler_config" in explicit_fields and spec.scheduler_config:
        from pybernetes.services.scheduler.settings import parse_file

        try:
            parse_file(Path(spec.scheduler_config), spec.release)
        except ValueError as error:
            raise ClusterError(f"--scheduler-config: {spec.scheduler_config}: {error}") from error
    if "docker_login" in explicit_fields and spec.docker_login:
        from pybernetes.engine.images import docker_login

        try:
            docker_login.read(Path(spec.docker_login))
        except docker_login.LoginError as error:
            raise ClusterError(f"--docker-login: {error}") from error
    if "mounts" in explicit_fields:
        require_mount_sources(spec)
    if "images" in explicit_fields and spec.images != "always":
        _require_host_programs(spec)
    if spec.runtime == "docker" and "runtime" in explicit_fields and not is_privileged():
        import asyncio

        from pybernetes.services.nodeagent.runtime.detect import detect_runtime

        detection = asyncio.run(detect_runtime())
        if detection.runtime != "docker":
            raise ClusterError(f"--runtime docker: {Restriction(detection.reason, detection.fix)}")
    if spec.runtime == "cri" and ("runtime" in explicit_fields or "cri_socket" in explicit_fields):
        path = Path(spec.cri_socket.removeprefix("unix:"))
        if path.is_absolute() and not path.is_socket():
            raise ClusterError(f"no container runtime at --cri-socket {spec.cri_socket}")


def known_runtime(spec: ClusterSpec) -> str:
    """Return the nodes' runtime. It is `auto` only until they have recorded their choice."""
    from pybernetes.services.nodeagent.runtime.choice import recorded_runtime

    choice = recorded_runtime(spec.image_store) if spec.runtime == "auto" else None
    return choice.runtime if choice else spec.runtime


def _require_host_programs(spec: ClusterSpec) -> None:
    """Raise ClusterError if the cluster's runtime always runs a container's image."""
    runtime = known_runtime(spec)
    if runtime in ("docker", "cri"):
        raise ClusterError(
            f"--images {spec.images}: the {runtime} runtime cannot run the host's programs; drop"
            " that flag, or use --runtime process"
        )


def check_address(spec: ClusterSpec, flag: str) -> None:
    """Raise ClusterError unless this machine has the cluster's address, which `flag` gives."""
    with socket.socket() as probe:
        try:
            probe.bind((spec.api_address, 0))
        except OSError as error:
            text = f"{flag}: {spec.api_address} is not an address of this machine"
            raise ClusterError(text) from error


def _loopback_problems() -> list[str]:
    if sys.platform != "linux":
        return []
    with socket.socket() as probe:
        # A `struct ifreq` has 40 bytes: 16 for the interface's name, and then its flags.
        ifreq = fcntl.ioctl(probe, SIOCGIFFLAGS, struct.pack("40s", b"lo"))
    (flags,) = struct.unpack_from("16xH", ifreq)
    if flags & IFF_UP:
        return []
    return ["the loopback interface is down; run `ip link set lo up`"]


def _installation_problems() -> list[str]:
    program = Path(sys.executable).with_name("pybernetes-store")
    if not program.exists() and not shutil.which("pybernetes-store"):
        return [f"{program} is missing: install pybernetes into this environment (make setup)"]
    return []


def _data_dir_problems(spec: ClusterSpec) -> list[str]:
    try:
        spec.data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        probe = spec.data_dir / "writable.partial"
        probe.touch()
        probe.unlink()
    except OSError as error:
        problem = f"--data-dir: cannot write to {spec.data_dir}: {error.strerror}"
        if spec.privileged and error.errno == errno.EACCES:
            problem += "; if it is on NFS, which may squash root, choose a local directory"
        return [problem]
    return []


def _image_store_problems() -> list[str]:
    if not os.environ.get("PYBERNETES_IMAGE_STORE"):
        return []  # the default location needs no check: an unsuitable one is simply not used
    from pybernetes.engine.images import location

    try:
        if (directory := location.configured()) is not None:
            directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    except OSError as error:
        return [f"{location.VARIABLE}={os.environ[location.VARIABLE]}: {error.strerror}"]
    return []


def _port_problems(spec: ClusterSpec, listening: Collection[str]) -> list[str]:
    problems = []
    # A worker machine has no API server. Binding port 0 still checks its address.
    required_ports = {"--api-port": 0 if spec.worker else spec.api_port, **spec.ports}
    for name, port in required_ports.items():
        if name.startswith("node-") or name in listening:
            continue
        address = spec.api_address if name == "--api-port" else host_of(spec, name)
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((address, port))
            except OSError as error:
                if error.errno == errno.EADDRNOTAVAIL:
                    return [f"--api-address: {address} is not an address of this machine"]
                problems.append(
                    f"{name}: cannot listen on {address}:{port}: {error.strerror}"
                    + ("; use a different --api-port" if name == "--api-port" else "")
                )
    return problems


def _network_problems(spec: ClusterSpec) -> list[str]:
    """Return the problems of the pod and Service CIDRs, such as conflicting routes."""
    if spec.has_rootless_network:
        return [
            f"--rootless-network: isolated needs CIDRs in 127/8, other than 127.0.0.0/16: {cidr}"
            for cidr in (spec.pod_cidr, spec.host_service_cidr)
            if not cidr.startswith("127.") or cidr.startswith("127.0.")
        ]
    if not spec.privileged:
        return []
    cidrs = {"--pod-cidr": spec.pod_cidr, "--service-cidr": spec.service_cidr}
    return [
        f"{flag}: {cidrs[flag]} overlaps {network} on interface {interface} (is another cluster or"
        " a VPN running?); use a different CIDR"
        for flag, network, interface in conflicts(spec)
    ]


def with_node_groups(spec: ClusterSpec) -> ClusterSpec:
    """Return the spec with `scales_simulated` set if a group of simulated nodes can autoscale.

    The groups come from the --simulated-config file. If that is invalid, the spec is returned
    unchanged, and `check` reports the error.
    """
    if not spec.simulated_config:
        return replace(spec, scales_simulated=False)
    from pybernetes.services.nodeagent.simulated.settings import read as read_simulated

    try:
        settings = read_simulated(Path(spec.simulated_config), spec.simulated_nodes)
    except ConfigError:
        return spec
    return replace(spec, scales_simulated=settings.is_autoscaled)


def _simulated_config_problems(spec: ClusterSpec) -> list[str]:
    if not spec.simulated_config:
        return []
    from pybernetes.services.nodeagent.simulated.settings import read as read_simulated

    try:
        read_simulated(Path(spec.simulated_config), spec.simulated_nodes)
    except ConfigError as error:
        return [f"--simulated-config: {error}"]
    return []
