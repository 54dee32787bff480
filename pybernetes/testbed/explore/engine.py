"""`explore`: the reference runs, then every plan, then the confirmation of what differed."""

from collections.abc import Callable, Sequence
from typing import Any

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.testbed.core.report import Progress, Report

from .scenario import Options, Scenario


async def explore(
    scenario: Scenario,
    command: Sequence[str],
    options: Options,
    template: ClusterSpec,
    *,
    snapshot: Any = None,
    on_progress: Callable[[Progress], None] = lambda _: None,
) -> Report:
    """Explore an operator's behaviour under single faults.

    `template` configures every run's cluster, and its `data_dir` is the scratch directory. The
    clusters start from `snapshot`, if there is one. Raises ValueError for invalid options, and
    ExploreError. Nothing is left running, also after a cancellation.
    """
    raise NotImplementedError
