"""Parses the size of a node: the values of --node-cpu and --node-memory. Pure."""

from pybernetes.machinery import quantity

CPU_RANGE = ("10m", "4096")
"""The minimum is the kernel's smallest CPU quota."""
MEMORY_RANGE = ("128Mi", "64Ti")
"""The minimum leaves some memory beside the default eviction threshold, 100Mi."""


def cpu_milli(text: str) -> int:
    """Return thousandths of a core; 0 for "", which means the whole machine. Raises ValueError."""
    return quantity.milli(_checked(text, CPU_RANGE, "2 or 500m")) if text else 0


def memory_kib(text: str) -> int:
    """Return whole KiB; 0 for "", which means the whole machine. Raises ValueError."""
    return quantity.value(_checked(text, MEMORY_RANGE, "4Gi or 512Mi")) >> 10 if text else 0


def _checked(text: str, bounds: tuple[str, str], examples: str) -> str:
    least, most = bounds
    problem = ValueError(f"must be a quantity from {least} to {most}, such as {examples}")
    try:
        amount = quantity.parse(text)
    except ValueError as error:
        raise problem from error
    if not quantity.parse(least) <= amount <= quantity.parse(most):
        raise problem
    return text
