"""The checks that `pybernetes up` runs. They take a few milliseconds."""

from collections.abc import Iterator

from .. import rootless
from ..spec import ClusterSpec


def notes(spec: ClusterSpec) -> Iterator[str]:
    """Yield what the user of a cluster that has just started must know about the host."""
    if note := rootless.note(spec):
        yield note
