"""The input of an exploration: a scenario and its options."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from pathlib import Path

from pybernetes.client.connection import Connection
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json
from pybernetes.testbed.core.report import Step

TIME_LIMIT_S = 600.0
QUIET_S = 1.0
SETTLE_S = 60.0
REFERENCES = 3


class ExploreError(Exception):
    """The exploration cannot start: the scenario or the operator fails without any fault."""


@dataclass(frozen=True, slots=True)
class Target:
    """The cluster of one run."""

    spec: ClusterSpec
    connection: Connection
    """The administrator's connection, which bypasses the faults."""
    namespace: str


@dataclass(frozen=True, slots=True)
class Scenario:
    """What a user does to the cluster while the operator runs."""

    steps: Callable[[Target], AsyncGenerator[Step, None]]
    """Performs a step and then yields it. It is called once for each run, also concurrently."""
    setup: Callable[[Target], Awaitable[None]] | None = None
    """Installs what the operator needs, such as CRDs. Every run starts from its result."""
    code: tuple[str, ...] = ()
    """The lines that a normal test needs before it starts the operator."""


Invariant = Callable[[Sequence[Json]], object]
"""Gets all objects after a step. It is violated if it returns False or raises AssertionError."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """How to run the operator, and how to judge it."""

    namespace: str = "default"
    """The namespace of the scenario and of the operator's kubeconfig; it is created if needed."""
    service_account: str = ""
    """Run the operator as this ServiceAccount, `NAME` or `NAMESPACE/NAME`."""
    env: Mapping[str, str] | None = None
    cwd: Path | None = None
    time_limit_s: float = TIME_LIMIT_S
    retry_delay_s: float | None = None
    """The longest time that the operator takes to retry. None is 5 s, or 60 s for kopf."""
    quiet_s: float = QUIET_S
    """A step is over when nothing has happened for this long."""
    settle_s: float = SETTLE_S
    """The longest time that the operator may take to connect, or stay busy after a step."""
    references: int = REFERENCES
    jobs: int | None = None
    """The number of runs that work at once. None uses all cores."""
    faults: Sequence[str] = ()
    """The kinds of fault to try, out of `plans.KINDS`. Empty means all."""
    ignore: Sequence[str] = ()
    """What not to compare: `KIND[/NAME][:FIELD]`, with `*` as a wildcard."""
    invariants: Sequence[Invariant] = ()
