"""Findings: a root cause, its evidence and the next step, as values, as JSON and as text."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import ClassVar, Final, Literal, NamedTuple, Protocol

from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.machinery.host_restrictions import Restriction
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

Severity = Literal["error", "warning"]
ERROR: Final = "error"
WARNING: Final = "warning"


class Object(Protocol):
    """A typed view of `pybernetes.api`."""

    resource: ClassVar[Resource]

    @property
    def metadata(self) -> ObjectMeta:
        """The object's standard metadata."""


def resource_name(resource: Resource) -> str:
    """Return the plural and group, as for kubectl: `pods`, `deployments.apps`."""
    return f"{resource.plural}.{resource.group}" if resource.group else resource.plural


class Ref(NamedTuple):
    """Names an object, which need not exist."""

    resource: str
    """The resource name, as returned by `resource_name`."""
    kind: str
    namespace: str
    """The namespace; empty if the resource is cluster-scoped."""
    name: str

    @classmethod
    def of(cls, obj: Object) -> "Ref":
        """Return the reference to an object."""
        return cls.to(obj.resource, obj.metadata.namespace, obj.metadata.name)

    @classmethod
    def to(cls, resource: Resource, namespace: str, name: str) -> "Ref":
        """Return a reference. The namespace is dropped if the resource is cluster-scoped."""
        return cls(
            resource_name(resource), resource.kind, namespace if resource.namespaced else "", name
        )

    @property
    def title(self) -> str:
        """The kind and quoted name, for use in messages."""
        return f'{self.kind} "{self.name}"'

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}{'/' if self.namespace else ''}{self.name}"


class LogRequest(NamedTuple):
    """The container log whose last lines are evidence."""

    namespace: str
    pod: str
    container: str
    previous: bool
    """Whether it is the log of the container's previous run."""
    sealed: str = ""
    """A deleted pod's log, which the API server decrypts for a caller who may read it."""
    traced_because: Restriction | None = None
    """Why the run was under a tracer, whose limits may show in the log."""
    has_host_network: bool = False
    """Whether the pod shares the host's ports, which may show in the log."""


@dataclass(frozen=True, slots=True)
class Finding:
    """One root cause."""

    severity: Severity
    reason: str
    """A machine-readable reason, such as `CrashLoopBackOff`."""
    summary: str
    """One sentence that names the root cause."""
    chain: tuple[Ref, ...]
    """The causal chain from the affected object to the root cause; never empty."""
    evidence: tuple[str, ...] = ()
    steps: tuple[str, ...] = ()
    """What the user can do; those that delete or interrupt something come last."""
    count: int = 1
    """How many pods or objects have this same cause."""
    wants_log: LogRequest | None = None
    log: tuple[str, ...] = ()
    """The last log lines, which the caller fills in from `wants_log` with `dataclasses.replace`."""
    also_affects: tuple[Ref, ...] = ()
    """Further Ingresses, Services and workloads with this cause, which are not in `chain`."""

    @property
    def next(self) -> str:
        """The first step; empty if there is none."""
        return self.steps[0] if self.steps else ""


def reworded(findings: Iterable[Finding], change: Callable[[str], str]) -> list[Finding]:
    """Return the findings with a function applied to their messages, but not to their logs."""
    return [
        replace(
            each,
            summary=change(each.summary),
            evidence=tuple(map(change, each.evidence)),
            steps=tuple(map(change, each.steps)),
        )
        for each in findings
    ]


def to_json(finding: Finding) -> Json:
    """Return a `Finding` of console/static/protocol.d.ts."""
    return {
        "severity": finding.severity,
        "reason": finding.reason,
        "summary": finding.summary,
        "chain": [each._asdict() for each in finding.chain],
        "count": finding.count,
        "evidence": list(finding.evidence),
        "log": list(finding.log),
        "next": finding.next,
        "alternatives": list(finding.steps[1:]),
    }


def format(finding: Finding) -> str:
    """Return a finding as lines without control characters, and without a final newline."""
    first, *rest = finding.chain
    path = " -> ".join([str(first), *(f"{each.kind} {each.name}" for each in rest)])
    others = f" (and {finding.count - 1} more)" if finding.count > 1 else ""
    lines = [f"{finding.severity.upper()} {finding.reason}: {finding.summary}", f"  {path}{others}"]
    lines += (f"  - {each}" for each in finding.evidence)
    if finding.log:
        lines += ["  Last log lines:", *(f"    | {each}" for each in finding.log)]
    lines += (f"  {'Or' if index else 'Next'}: {x}" for index, x in enumerate(finding.steps))
    return "\n".join(map(printable, lines))


def printable(text: str) -> str:
    """Return one line that is safe for a terminal: control characters are shown as escapes."""
    if text.isprintable():
        return text
    return "".join(
        each if each.isprintable() else each.encode("unicode_escape").decode()
        for each in text.expandtabs()
    )
