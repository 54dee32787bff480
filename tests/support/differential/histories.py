"""Generates histories: a theme's objects, then a mix of its own operations and of accidents."""

import random
from dataclasses import replace

from .draws import Draw
from .object_themes import budgets, endpoints, garbage, namespaces, quotas, volumes
from .races import without_races
from .steps import Step
from .versions import versions
from .workload_themes import daemonsets, deployments, jobs, replicasets, statefulsets

OPERATIONS = 9
HURRIED = 0.2
"""The share of steps after which the next one follows at once."""
THEMES = (
    garbage,
    namespaces,
    replicasets,
    deployments,
    statefulsets,
    daemonsets,
    jobs,
    budgets,
    quotas,
    endpoints,
    volumes,
    versions,
)


def generate(seed: int) -> tuple[str, list[Step]]:
    """Return a seed's theme and history."""
    rng = random.Random(seed)
    theme = THEMES[seed % len(THEMES)]
    steps, operations = theme(Draw(rng))
    for _ in range(OPERATIONS):
        steps.append(replace(rng.choice(operations)(), settles=rng.random() > HURRIED))
    steps += [Step("hold", body=False), Step("release")]
    return theme.__name__, without_races(steps)
