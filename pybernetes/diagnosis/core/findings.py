"""A `Finding` is one result of a diagnosis: a root cause, its evidence, and what to do next.

This module defines findings and their parts, and formats them as JSON and as text.
"""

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
    """Any Kubernetes object of a class in `pybernetes.api`."""

    resource: ClassVar[Resource]

    @property
    def metadata(self) -> ObjectMeta:
        """The object's standard metadata."""


def resource_name(resource: Resource) -> str:
    """Return the plural and group, as for kubectl: `pods`, `deployments.apps`."""
    return f"{resource.plural}.{resource.group}" if resource.group else resource.plural


def singular_name(kind: str, group: str) -> str:
    """Return the singular and group, also valid for kubectl: `pod`, `deployment.apps`."""
    return f"{kind.lower()}.{group}".rstrip(".")


class Ref(NamedTuple):
    """Names an object, which need not exist."""

    resource: str
    """The resource name, as returned by `resource_name`."""
    kind: str
    namespace: str
    """The namespace; empty if the resource is cluster-scoped."""
    name: str

    @classmethod
    def of(cls, obj: Object) -> Ref:
        """Return the reference to an object."""
        return cls.to(obj.resource, obj.metadata.namespace, obj.metadata.name)

    @classmethod
    def to(cls, resource: Resource, namespace: str, name: str) -> Ref:
        """Return a reference. The namespace is dropped if the resource is cluster-scoped."""
        return cls(
            resource_name(resource), resource.kind, namespace if resource.namespaced else "", name
        )

    @classmethod
    def to_all(cls, resource: str, namespace: str = "") -> Ref:
        """Return a reference without a name, which stands for all objects of a resource."""
        return cls(resource, kind="", namespace=namespace, name="")

    @property
    def title(self) -> str:
        """The kind and quoted name, for use in messages."""
        return f'{self.kind} "{self.name}"'

    def __str__(self) -> str:
        if self.namespace:
            return f"{self.kind} {self.namespace}/{self.name}"
        return f"{self.kind} {self.name}"


class LogRequest(NamedTuple):
    """The container log whose last lines are evidence."""

    namespace: str
    pod: str
    container: str
    previous: bool
    """Whether it is the log of the container's previous run."""
    sealed: str = ""
    """The encrypted log of a deleted pod. The API server decrypts it for an authorized caller."""
    traced_because: Restriction | None = None
    """The host restriction because of which the container was emulated with ptrace, if it was."""
    has_host_network: bool = False
    """Whether the pod shares the host's ports, which may show in the log."""


class HostFix(NamedTuple):
    """Advice to lift a restriction that keeps a node from using Linux namespaces."""

    advice: str
    restriction: Restriction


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
    """The log that the caller should read and add, since the rules do no I/O."""
    log: tuple[str, ...] = ()
    """The last log lines, which the caller fills in from `wants_log` with `dataclasses.replace`."""
    also_affects: tuple[Ref, ...] = ()
    """Further Ingresses, Services and workloads with this cause, which are not in `chain`."""
    host_fix: HostFix | None = None
    """Set if the first step lifts a host restriction, so that a local caller can adapt the fix."""

    @property
    def next(self) -> str:
        """The first step; empty if there is none."""
        return self.steps[0] if self.steps else ""


def reword_findings(findings: Iterable[Finding], change: Callable[[str], str]) -> list[Finding]:
    """Return the findings with a function applied to their messages, but not to their logs."""
    return [
        replace(
            finding,
            summary=change(finding.summary),
            evidence=tuple(map(change, finding.evidence)),
            steps=tuple(map(change, finding.steps)),
        )
        for finding in findings
    ]


def to_json(finding: Finding) -> Json:
    """Return a finding as JSON for the web console, whose protocol.d.ts declares the fields."""
    return {
        "severity": finding.severity,
        "reason": finding.reason,
        "summary": finding.summary,
        "chain": [ref._asdict() for ref in finding.chain],
        "count": finding.count,
        "evidence": list(finding.evidence),
        "log": list(finding.log),
        "next": finding.next,
        "alternatives": list(finding.steps[1:]),
    }


def format(finding: Finding) -> str:
    """Return a finding as lines without control characters, and without a final newline."""
    first, *rest = finding.chain
    path = " -> ".join([str(first), *(f"{ref.kind} {ref.name}" for ref in rest)])
    other_count = finding.count - 1
    others = f" (and {other_count} more)" if other_count > 0 else ""
    lines = [f"{finding.severity.upper()} {finding.reason}: {finding.summary}", f"  {path}{others}"]
    lines += (f"  - {line}" for line in finding.evidence)
    if finding.log:
        lines += ["  Last log lines:", *(f"    | {line}" for line in finding.log)]
    for index, text in enumerate(finding.steps):
        label = "Next" if index == 0 else "Or"
        lines.append(f"  {label}: {text}")
    return "\n".join(map(printable, lines))


def printable(text: str) -> str:
    """Return one line that is safe for a terminal: control characters are shown as escapes."""
    if text.isprintable():
        return text
    return "".join(
        char if char.isprintable() else char.encode("unicode_escape").decode()
        for char in text.expandtabs()
    )
