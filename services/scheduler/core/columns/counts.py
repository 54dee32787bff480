"""Pod counts by topology domain as arrays, synchronised from the incremental counts."""

import numpy as np

from pybernetes.machinery.dataclass import dataclass

from ..pod_counts import Tally
from .table import Codes, Ints, Table


@dataclass(slots=True)
class _Copy:
    codes: Codes
    counts: Ints


FEW = 8
"""No copy is kept of numbers that are not 0 in one of so many places: it is made in no time."""


def by_place(tally: Tally, codes: Codes) -> Ints:
    """Return how many pods there are by the number of the place; none at 0, which is nowhere."""
    copy, touched = tally.copy_of, tally.touched
    if FEW * len(tally) < len(codes):
        tally.copy_of = tally.touched = None
        counts = np.zeros(len(codes), np.int64)
        for place, count in tally.items():
            if (code := codes.known(place)) > 0:
                counts[code] = count
        return counts
    if not isinstance(copy, _Copy) or copy.codes is not codes or len(copy.counts) < len(codes):
        counts = np.zeros(2 * len(codes), np.int64)
        copy = tally.copy_of = _Copy(codes, counts)
        touched = tally.touched = set(tally)
    for place in touched or ():
        if (code := codes.known(place)) > 0:
            copy.counts[code] = tally.get(place, 0)
    if touched:
        touched.clear()
    return copy.counts[: len(codes)]


def at_nodes(tally: Tally, topology_key: str, table: Table) -> Ints:
    """Return how many pods there are in the place of each node."""
    places, codes = table.places(topology_key)
    found: Ints = by_place(tally, codes)[places]
    return found
