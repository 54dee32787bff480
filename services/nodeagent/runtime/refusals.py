"""Errors for container settings that are forbidden or unsupported here, worded as the kubelet's."""

from collections.abc import Iterable
from pathlib import Path

from pybernetes.contracts.gaps import WAITING_REASON, NodeGaps, Reliance

from ..config import Config
from ..core.pods.security import RUNTIME_DEFAULT, UNCONFINED, non_root_violation
from .protocol import ContainerConfig, SandboxConfig, StartError

APPARMOR = Path("/sys/module/apparmor/parameters/enabled")


def refuse_root(pod: SandboxConfig, config: ContainerConfig, image_user: str | None) -> None:
    """Raise StartError if a runAsNonRoot container would run as root.

    `image_user` is the image's USER, or None if the runtime has no images.
    """
    if not config.security.must_not_be_root:
        return
    if message := non_root_violation(config.user, image_user):
        subject = f'(pod: "{pod.name}_{pod.namespace}({pod.uid})", container: {config.name})'
        raise StartError("CreateContainerConfigError", f"{message} {subject}")


def refuse_gaps(reliances: Iterable[Reliance], gaps: NodeGaps, node: Config) -> None:
    """Raise StartError if a container relies on a gap of its node."""
    if message := gaps.refusal(reliances, node.node_name):
        raise StartError(WAITING_REASON, message)


def refuse_apparmor(config: ContainerConfig) -> None:
    """Raise StartError if a container needs AppArmor and the host has not enabled it."""
    if config.security.apparmor in ("", UNCONFINED):
        return
    if not (APPARMOR.exists() and APPARMOR.read_text().startswith("Y")):
        text = "Cannot enforce AppArmor: AppArmor is not enabled on the host"
        raise StartError("CreateContainerConfigError", text)


def seccomp_path(node: Config, profile: str) -> Path | None:
    """Return the path of a Localhost seccomp profile; None for the built-in types.

    `profile` is either the name of a built-in type, or a path below the node's seccomp directory.
    """
    if profile in (UNCONFINED, RUNTIME_DEFAULT):
        return None
    return node.data_dir.absolute() / "seccomp" / profile


def seccomp_text(node: Config, profile: str) -> str:
    """Read a Localhost seccomp profile; "" for the built-in types. Raises StartError."""
    path = seccomp_path(node, profile)
    try:
        return path.read_text() if path else ""
    except OSError as error:
        text = f'cannot load seccomp profile "{path}": {error.strerror}'
        raise StartError("CreateContainerError", text) from error
