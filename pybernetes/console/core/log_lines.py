"""Splits a container's log into bounded lines for the web console, and detects restarts."""

from dataclasses import field

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

LINE_BYTES_MAX = 16 << 10
TRUNCATION_MARK = " [line truncated]"
_STATUSES = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")


class Lines:
    """Splits a byte stream into lines, buffering a partial line. Invalid UTF-8 becomes U+FFFD."""

    def __init__(self) -> None:
        self._partial_line = b""
        self._is_skipping = False
        """Whether the rest of an overlong line is being dropped."""

    def feed(self, chunk: bytes) -> list[str]:
        """Return the lines that a chunk completes; a line that is too long ends at the limit."""
        if self._is_skipping:
            _, newline, chunk = chunk.partition(b"\n")
            self._is_skipping = not newline
        *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
        if len(self._partial_line) > LINE_BYTES_MAX:
            lines.append(self._partial_line)
            self._partial_line = b""
            self._is_skipping = True
        return [_decode_line(line) for line in lines]

    def end(self) -> list[str]:
        """Return the last line, if it has no newline."""
        return [_decode_line(self._partial_line)] if self._partial_line else []


def _decode_line(line: bytes) -> str:
    text = line[:LINE_BYTES_MAX].removesuffix(b"\r").decode(errors="replace")
    return text + TRUNCATION_MARK if len(line) > LINE_BYTES_MAX else text


@dataclass(frozen=True, slots=True)
class Run:
    """The latest run of a container."""

    identity: tuple[object, ...]
    """A key that changes whenever a new log may be available."""
    is_running: bool
    has_log: bool
    message: str = field(compare=False)
    """Why the log has ended or not yet begun, for the user; empty while the container runs."""


def latest_run(pod: Json | None, container: str) -> Run:
    """Return a container's latest run from the pod's status."""
    if pod is None:
        return Run(identity=(), is_running=False, has_log=False, message="The pod does not exist.")
    statuses = (status for key in _STATUSES for status in pod.get("status", {}).get(key) or ())
    status: Json = next((status for status in statuses if status["name"] == container), {})
    state = status.get("state") or {}
    last_state = status.get("lastState") or {}
    is_running = "running" in state
    terminated = None if is_running else state.get("terminated") or last_state.get("terminated")
    message = ""
    if terminated:
        message = f"The container exited with code {terminated.get('exitCode', 0)}"
        # If it waits to restart, that reason (CrashLoopBackOff) is shown instead of the exit's.
        reason = state.get("waiting", terminated).get("reason")
        message += f" ({reason})." if reason else "."
    elif not is_running:
        reason = state.get("waiting", {}).get("reason") or "Pending"
        message = f"The container has not started ({reason})."
    has_log = is_running or bool(terminated)
    identity = (pod["metadata"]["uid"], status.get("restartCount", 0), has_log)
    return Run(identity, is_running, has_log, message)
