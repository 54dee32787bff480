"""What a cluster can do on this operating system: without Linux, it has only fake pods."""

import sys
from dataclasses import replace

from pybernetes.linux import IS_LINUX

from .spec import ClusterError, ClusterSpec


def require_linux(what: str, alternative: str = "") -> None:
    """Raise ClusterError, saying that `what` needs Linux, unless this system is Linux.

    `alternative` is advice that goes before the advice to use Docker. It ends with "or ".
    """
    if not IS_LINUX:
        raise ClusterError(
            f"{what} needs Linux, and this is {sys.platform}; {alternative}run a cluster in Docker"
            " with `pybernetes up --in-docker`"
        )


def adapted(spec: ClusterSpec) -> ClusterSpec:
    """Return the spec for this system. Raises ClusterError for a setting that it cannot honor."""
    if IS_LINUX:
        return spec
    if spec.runtime != "fake":
        require_linux("running real pods", "use `--runtime fake` for pods that run nothing, or ")
    linux_only_flags = {
        "--ingress": spec.ingress not in ("auto", "off"),
        "--no-masquerade": spec.no_masquerade,
        "--apiserver-workers": spec.apiserver_workers > 1,
        "--transport grpcio": spec.transport == "grpcio",
        "--backup-to": spec.backup_to,
    }
    for flag, is_set in linux_only_flags.items():
        if is_set:
            require_linux(flag)
    return replace(spec, is_loopback_only=True)
