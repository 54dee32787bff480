"""The input of `pybernetes explore`: a scenario and its options."""

import math
import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from pathlib import Path

from pybernetes.client.connection import Connection
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.testbed.core.plans import KINDS
from pybernetes.testbed.core.report import Step
from pybernetes.testbed.core.reproduction import literal

TIME_LIMIT_S = 600.0
QUIET_S = 1.0
SETTLE_S = 60.0
REQUEST_S = 60.0
"""The timeout of a scenario's requests. A webhook times out sooner, with a more useful error."""
REFERENCES = 3
REFERENCES_MAX = 16
JOBS_MAX = 48
"""The most runs at a time; each needs two of the host's networks."""
# The defaults of `Options.retry_delay_s`: for most operators, and for those built on kopf.
RETRY_S = 5.0
KOPF_RETRY_S = 60.0
WEBHOOK_IS_DOWN = re.compile("failed calling webhook|conversion webhook for .* failed")
"""Matches the API server's errors for an unreachable webhook, as Kubernetes words them."""


class ExploreError(Exception):
    """The exploration cannot start: the scenario or the operator fails without any fault."""


@dataclass(frozen=True, slots=True)
class Target:
    """The cluster of one run."""

    spec: ClusterSpec
    connection: Connection
    """The administrator's connection, which bypasses the faults."""
    namespace: str
    settle: Callable[[], Awaitable[object]]
    """Waits until the cluster and the operator are idle. A step may call it between its actions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AssertedStep(Step):
    """A step that is not over before its assertions have held."""

    unmet: Callable[[], Awaitable[str]]
    """Checks the assertions once, and returns what is wrong, or ""."""
    timeout_s: float


@dataclass(frozen=True, slots=True)
class Scenario:
    """What a user does to the cluster while the operator runs."""

    steps: Callable[[Target], AsyncGenerator[Step]]
    """Performs a step and then yields it. It is called once for each run, also concurrently."""
    setup: Callable[[Target], Awaitable[None]] | None = None
    """Installs what the operator needs, such as CRDs. Every run starts from its result."""
    code: tuple[str, ...] = ()
    """Python lines for a test that reproduces a finding; they run before the operator starts."""
    notes: tuple[str, ...] = ()
    """What the report must say about the scenario."""


Invariant = Callable[[Sequence[Json]], object]
"""Gets all objects after a step. It is violated if it returns False or raises AssertionError."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """How to run the operator, and how to judge it."""

    namespace: str = "default"
    """The namespace of the scenario and of the operator's kubeconfig; it is created if needed."""
    deploy: Path | None = None
    """The kustomization, chart or YAML that installs the operator, as in `pyb.operator`."""
    deployment: str = ""
    host_network: bool = False
    service_account: str = ""
    """Run the operator as this ServiceAccount, `NAME` or `NAMESPACE/NAME`."""
    webhook_service: str = ""
    """The Service whose webhooks the operator serves, as in `pyb.operator`."""
    webhook_port: int = 0
    env: Mapping[str, str] | None = None
    cwd: Path | None = None
    time_limit_s: float = TIME_LIMIT_S
    retry_delay_s: float | None = None
    """The longest time that the operator takes to retry. None is 5 s, or 60 s for kopf."""
    quiet_s: float = QUIET_S
    """A step ends after this long without activity, or longer if the operator is seen to pause."""
    settle_s: float = SETTLE_S
    """The longest time that the operator may take to connect, or stay busy after a step."""
    references: int = REFERENCES
    """The number of reference runs."""
    jobs: int | None = None
    """How many runs are active at a time; None uses all cores. With 1, runs never overlap."""
    faults: Sequence[str] = ()
    """The kinds of fault to try, out of `plans.KINDS`. Empty means all."""
    ignore: Sequence[str] = ()
    """What not to compare: `KIND[/NAME][:FIELD]`, with `*` as a wildcard."""
    invariants: Sequence[Invariant] = ()
    plans: Sequence[str] = ()
    """The names of the plans to run, with `*` as a wildcard. Empty means all."""
    shard: str = "1/1"
    """Which part of the plans to run: `2/4` is the second of four parts."""

    def __post_init__(self) -> None:
        for name in ("time_limit_s", "retry_delay_s", "quiet_s", "settle_s"):
            value = getattr(self, name)
            is_unset = name == "retry_delay_s" and value in (None, 0)
            if not is_unset and not (isinstance(value, int | float) and 0 < value < math.inf):
                raise ValueError(f"{name}: Invalid value: {value!r}: must be a positive number")
        if self.quiet_s * 2 > self.settle_s:
            raise ValueError("the quiet time must be at most half of the time for a step to settle")
        _check_count("references", self.references, least=2, most=REFERENCES_MAX)
        if self.jobs is not None:
            _check_count("jobs", self.jobs, least=1, most=JOBS_MAX)
        for name in ("faults", "ignore", "invariants", "plans"):
            value = getattr(self, name)
            if isinstance(value, str) or not isinstance(value, Sequence):
                raise ValueError(f"{name}: Invalid value: {value!r}: must be a list")
        if unknown := [fault for fault in self.faults if fault not in KINDS]:
            raise ValueError(
                f"faults: Unsupported value: {unknown[0]!r}: supported values: {', '.join(KINDS)}"
            )
        if not all(map(callable, self.invariants)):
            raise ValueError("invariants: each must be a function of the list of all objects")
        if self.deployment and not self.deploy:
            raise ValueError("deployment: needs deploy")
        shard = re.fullmatch(r"(?P<number>[0-9]{1,4})/(?P<total>[0-9]{1,4})", str(self.shard))
        if not shard or not 0 < int(shard["number"]) <= int(shard["total"]):
            raise ValueError(f"shard: Invalid value: {self.shard!r}: must be like 1/4, up to 4/4")

    def operator_call_code(
        self, command: Sequence[object], pause_s: float, random_namespace: str
    ) -> str:
        """Return the source code that starts the operator in a test that reproduces a finding.

        `pause_s` is the operator's longest pause. `literal` writes a value as Python code, with
        `pyb.namespace` wherever the value has `random_namespace`.
        """
        quiet_s = max(self.quiet_s, math.ceil(pause_s))
        values = {
            "deploy": str(self.deploy or ""),
            "deployment": self.deployment,
            "host_network": self.host_network,
            "service_account": self.service_account,
            "webhook_service": self.webhook_service,
            "webhook_port": self.webhook_port,
            "env": {name: str(value) for name, value in (self.env or {}).items()},
            "cwd": str(self.cwd or ""),
            "quiet_s": quiet_s if quiet_s > QUIET_S else None,
        }
        arguments = [literal(list(map(str, command)), random_namespace)]
        for name, value in values.items():
            if value:
                arguments.append(f"{name}={literal(value, random_namespace)}")
        return f"pyb.operator({', '.join(arguments)})"


def _check_count(name: str, value: int, *, least: int, most: int) -> None:
    if value not in range(least, most + 1):
        raise ValueError(f"{name}: Invalid value: {value!r}: must be {least} to {most}")
