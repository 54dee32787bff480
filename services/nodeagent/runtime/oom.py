"""The oom_score_adj values that the agent is allowed to set."""

from pathlib import Path

CAP_SYS_RESOURCE = 1 << 24
"""Without it a program may only be made likelier to be ended than whoever starts it."""


def attainable(score: int) -> int:
    """Return a score, or the lowest that this machine lets its root give: a container's may not."""
    status = dict(
        line.split(":\t", 1) for line in Path("/proc/self/status").read_text().splitlines()
    )
    if int(status["CapEff"], 16) & CAP_SYS_RESOURCE:
        return score
    return max(score, int(Path("/proc/self/oom_score_adj").read_text()))
