"""A container's termination message: from its file, or from the end of its log. Pure.

Source: kubelet, pkg/kubelet/kuberuntime/kuberuntime_container.go (getTerminationMessage).
"""

from pybernetes.api.core_v1 import Container

from .observed import START_ERROR, ContainerRun

FILE_BYTES_MAX = 4 << 10
LOG_BYTES_MAX = 2 << 10
LOG_LINES_MAX = 80


def falls_back_to_log(container: Container, run: ContainerRun, written: bytes) -> bool:
    """Return whether FallbackToLogsOnError applies; `written` is the message file's content."""
    has_fallback = container.termination_message_policy == "FallbackToLogsOnError"
    return has_fallback and not written and run.exit_code != 0 and run.reason != START_ERROR


def from_log(chunks: list[bytes]) -> str:
    """Return the termination message from the tail of a log."""
    return b"".join(chunks)[-LOG_BYTES_MAX:].decode(errors="replace")


def from_file(data: bytes) -> str:
    """Return the termination message from the tail of its file."""
    return data[-FILE_BYTES_MAX:].decode(errors="replace")
