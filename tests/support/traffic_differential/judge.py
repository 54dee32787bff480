"""Decides whether two observations of a step agree.

They must have the same kinds of outcomes. The rate of each kind may differ as far as chance
explains, and a measured time by `TIME_TOLERANCE_S`.
"""

from math import comb

from .outcomes import Observation

SIGNIFICANCE = 1e-6
"""The chance that equal rates are called different. 200 seeds compare about 500 rates."""
TIME_TOLERANCE_S = 5.0


def disagreement(ours: Observation, reference: Observation) -> str:
    """Return what differs; empty if nothing does."""
    if ours.counts.keys() != reference.counts.keys():
        return "outcomes"
    for outcome, count in ours.counts.items():
        chance = p_value(count, ours.total, reference.counts[outcome], reference.total)
        if chance < SIGNIFICANCE:
            return "rates"
    if abs((ours.elapsed_s or 0) - (reference.elapsed_s or 0)) > TIME_TOLERANCE_S:
        return "times"
    return ""


def p_value(hits: int, trials: int, other_hits: int, other_trials: int) -> float:
    """Return the chance that equal rates give two samples this unequal.

    This is Fisher's exact test, two-sided.
    """
    all_hits = hits + other_hits

    def ways(first_hits: int) -> int:
        return comb(trials, first_hits) * comb(other_trials, all_hits - first_hits)

    observed = ways(hits)
    splits = map(ways, range(all_hits + 1))
    as_rare = sum(count for count in splits if count <= observed)
    return as_rare / comb(trials + other_trials, all_hits)
