"""Parses the size of a node: the values of --node-cpu and --node-memory. Pure."""

from pybernetes.machinery import quantity

CPU_RANGE = ("10m", "4096")
"""The minimum is the kernel's smallest CPU quota."""
MEMORY_RANGE = ("128Mi", "64Ti")
"""The minimum leaves some memory beside the default eviction threshold, 100Mi."""


def cpu_milli(text: str) -> int:
    """Return thousandths of a core; 0 for "", which means the whole machine. Raises ValueError."""
    if not text:
        return 0
    return quantity.milli(_check_range(text, CPU_RANGE, examples="2 or 500m"))


def memory_kib(text: str) -> int:
    """Return whole KiB; 0 for "", which means the whole machine. Raises ValueError."""
    if not text:
        return 0
    return quantity.value(_check_range(text, MEMORY_RANGE, examples="4Gi or 512Mi")) // 1024


def _check_range(text: str, bounds: tuple[str, str], examples: str) -> str:
    """Return the text if it is a quantity within the bounds; otherwise raise ValueError."""
    least, most = bounds
    problem = ValueError(f"must be a quantity from {least} to {most}, such as {examples}")
    try:
        amount = quantity.parse(text)
    except ValueError as error:
        raise problem from error
    if not quantity.parse(least) <= amount <= quantity.parse(most):
        raise problem
    return text
