"""The oom_score_adj values that the agent is allowed to set."""

from pathlib import Path

CAP_SYS_RESOURCE = 1 << 24
"""Without this capability, a process can only raise its inherited oom_score_adj."""


def attainable(score: int) -> int:
    """Clamp a score to the lowest value that the agent may set, as in a container."""
    status = dict(
        line.split(":\t", 1) for line in Path("/proc/self/status").read_text().splitlines()
    )
    if int(status["CapEff"], 16) & CAP_SYS_RESOURCE:
        return score
    return max(score, int(Path("/proc/self/oom_score_adj").read_text()))
