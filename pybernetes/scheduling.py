"""The public API for out-of-tree scheduler plugins. docs/scheduling.md has an example.

A plugin is a class that is constructed with the `args` of its profile's `pluginConfig`. It has one
or more of the methods of `PreFilter`, `Filter`, `PreScore` and `Score`; `name`, `wakes_on` and
`normalise` are optional. An entry point of the group `pybernetes.scheduler_plugins` gives it its
name.
"""

from pybernetes.services.scheduler.core.framework import (
    SCORE_MAX,
    Change,
    Filter,
    NodeInfo,
    PodInfo,
    PreFilter,
    PreScore,
    Rejection,
    Score,
    scaled,
)

__all__ = [
    "SCORE_MAX",
    "Change",
    "Filter",
    "NodeInfo",
    "PodInfo",
    "PreFilter",
    "PreScore",
    "Rejection",
    "Score",
    "scaled",
]
