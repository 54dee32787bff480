"""The oom_score_adj values that the agent is allowed to set."""

from pathlib import Path

from pybernetes.linux import capabilities


def attainable(score: int) -> int:
    """Clamp a score to the lowest value that the agent may set, as in a container."""
    if capabilities.has(capabilities.SYS_RESOURCE):  # otherwise it can only raise its own
        return score
    return max(score, int(Path("/proc/self/oom_score_adj").read_text()))
