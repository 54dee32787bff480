"""Converts a `Tally`, the pod counts by topology domain, to arrays for vectorised plugins.

The array is indexed by the domains' codes. It is cached in the tally, and only the counts in
`tally.touched` are copied again.
"""

import numpy as np

from pybernetes.primitives.dataclass import dataclass

from ..pod_counts import Tally
from .table import Codes, Ints, Table


@dataclass(slots=True)
class _Copy:
    """A tally as an array, and the codes that index it."""

    codes: Codes
    counts: Ints


SPARSE_RATIO = 8
"""A tally is sparse if it counts pods in less than 1/SPARSE_RATIO of all domains.

Such a tally is cheap to convert, so its array is not cached.
"""


def counts_by_domain(tally: Tally, codes: Codes) -> Ints:
    """Return the pod count by domain code; code 0, for nodes without the label, counts none."""
    copy = tally.array_copy
    touched = tally.touched
    if SPARSE_RATIO * len(tally) < len(codes):
        tally.array_copy = tally.touched = None
        counts = np.zeros(len(codes), np.int64)
        for domain, count in tally.items():
            if (code := codes.lookup(domain)) > 0:
                counts[code] = count
        return counts
    # Start a new array if there is none, or if it is for other codes or has become too short.
    if not isinstance(copy, _Copy) or copy.codes is not codes or len(copy.counts) < len(codes):
        counts = np.zeros(2 * len(codes), np.int64)  # with room for new domains
        copy = tally.array_copy = _Copy(codes, counts)
        touched = tally.touched = set(tally)  # so that every count is copied below
    for domain in touched or ():
        if (code := codes.lookup(domain)) > 0:
            copy.counts[code] = tally.get(domain, 0)
    if touched:
        touched.clear()
    return copy.counts[: len(codes)]


def counts_by_node(tally: Tally, topology_key: str, table: Table) -> Ints:
    """Return the pod count in each node's topology domain."""
    domain_code_by_node, codes = table.domains(topology_key)
    counts: Ints = counts_by_domain(tally, codes)[domain_code_by_node]
    return counts
