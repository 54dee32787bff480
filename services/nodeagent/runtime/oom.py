"""The oom_score_adj values that the agent is allowed to set."""

from pathlib import Path

from pybernetes.linux import capabilities


def attainable_score(score: int) -> int:
    """Return the nearest score that the agent may set.

    Without CAP_SYS_RESOURCE, as in a container, that is no lower than the agent's own.
    """
    if capabilities.has(capabilities.SYS_RESOURCE):
        return score
    return max(score, int(Path("/proc/self/oom_score_adj").read_text()))
