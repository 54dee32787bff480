"""Builds objects and snapshots for tests of the diagnosis. All times are seconds before NOW."""

from datetime import UTC, datetime, timedelta
from typing import Any, Final

import msgspec

from pybernetes.diagnosis.core import diagnose
from pybernetes.diagnosis.core.findings import Finding, Ref
from pybernetes.diagnosis.core.snapshot import BY_KIND, KINDS, Snapshot
from pybernetes.machinery import owners, timestamps
from pybernetes.machinery.resource import Json

from .advice import checked

NOW: Final = datetime(2026, 1, 2, tzinfo=UTC)
OLD_S: Final = 3_600
CREATED: Final = "2026-01-01T00:00:00Z"
_API_VERSIONS: Final = {kind: api_version for api_version, kind in BY_KIND}


def tree(
    kind: str, name: str, owner: Json | None = None, namespace: str = "default", **fields: Any
) -> Json:
    """Return an object; `metadata` adds to the generated one."""
    metadata: Json = {"name": name, "uid": f"{kind}-{name}", "creationTimestamp": CREATED}
    api_version = _API_VERSIONS.get(kind, "example.com/v1")
    typed_kind = BY_KIND.get((api_version, kind))
    if typed_kind is None or typed_kind.resource.namespaced:
        metadata["namespace"] = namespace
    if owner is not None:
        identity = {key: owner["metadata"][key] for key in ("name", "uid")}
        typed = {key: owner[key] for key in ("apiVersion", "kind")}
        metadata["ownerReferences"] = [identity | typed | {"controller": True}]
    metadata |= fields.pop("metadata", {})
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata} | fields


def typed(obj: Json) -> Any:
    """Return the typed view of an object."""
    return msgspec.convert(obj, BY_KIND[obj["apiVersion"], obj["kind"]])


def ago(seconds: float) -> str:
    """Return a timestamp."""
    return timestamps.format(NOW - timedelta(seconds=seconds))


def condition(
    type_: str, status: str, reason: str = "", message: str = "", age: int = OLD_S
) -> Json:
    """Return a status condition."""
    fields = {"type": type_, "status": status, "reason": reason, "message": message}
    return fields | {"lastTransitionTime": ago(age)}


def running(age: int = OLD_S) -> Json:
    """Return the state of a running container."""
    return {"running": {"startedAt": ago(age)}}


def waiting(reason: str, message: str = "") -> Json:
    """Return the state of a waiting container."""
    return {"waiting": {"reason": reason, "message": message}}


def exited(code: int, reason: str = "Error", *, age: int = 1, lasted: int = 1) -> Json:
    """Return the state of a terminated container."""
    times = {"startedAt": ago(age + lasted), "finishedAt": ago(age)}
    return {"terminated": {"exitCode": code, "reason": reason, **times}}


def crashing(code: int = 1, reason: str = "Error", lasted: int = 1) -> Json:
    """Return the status of a container in CrashLoopBackOff."""
    last = exited(code, reason, lasted=lasted)
    return {"state": waiting("CrashLoopBackOff", "back-off"), "lastState": last, "restartCount": 3}


def brief(findings: list[Finding]) -> list[str]:
    """Return the severity, reason and chain of each finding."""
    return [
        " ".join([each.severity, each.reason, *(f"{ref.kind}/{ref.name}" for ref in each.chain)])
        for each in findings
    ]


class Scene:
    """A snapshot whose objects are in the namespace `shop`, and an hour old unless stated."""

    def __init__(self, *unreadable: str) -> None:
        self.snapshot = Snapshot()
        for kind in KINDS:
            is_unreadable = kind.resource.kind in unreadable
            (self.snapshot.mark_unreadable if is_unreadable else self.snapshot.mark_read)(kind)

    def everything(self, namespace: str = "", later: float = 0) -> list[Finding]:
        """Diagnose the cluster. Like the next two methods, it checks the advice."""
        now = NOW + timedelta(seconds=later)
        return checked(self.snapshot, lambda each: diagnose.everything(each, now, namespace))

    def explain(self, obj: Any) -> list[Finding]:
        """Diagnose one object."""
        return checked(self.snapshot, lambda each: diagnose.explain(each, Ref.of(obj), NOW))

    def explain_other(self, ref: Ref, obj: Json) -> list[Finding]:
        """Diagnose one object of any kind."""
        return checked(self.snapshot, lambda each: diagnose.explain_other(each, ref, obj, NOW))

    def add(
        self,
        kind: str,
        name: str,
        *,
        age: int = OLD_S,
        owner: Any = None,
        meta: Json | None = None,
        **fields: Any,
    ) -> Any:
        """Add or replace an object, and return it."""
        metadata: Json = {"creationTimestamp": ago(age)}
        if owner is not None:
            owner_meta = owner.metadata
            metadata["ownerReferences"] = [
                owners.reference(owner.resource, owner_meta.name, owner_meta.uid)
            ]
        obj = typed(tree(kind, name, namespace="shop", metadata=metadata | (meta or {}), **fields))
        self.snapshot.put(obj)
        return obj

    def pod(
        self,
        name: str,
        status: Json | None = None,
        *,
        container: Json | None = None,
        spec: Json | None = None,
        pod_status: Json | None = None,
        meta: Json | None = None,
        **options: Any,
    ) -> Any:
        """Add a pod labelled with its name up to the first hyphen.

        `status` is its container status.
        """
        status = {"name": "main", **(status or {"state": running(), "ready": True})}
        age = options.get("age", OLD_S)
        ready = condition("Ready", str(bool(status.get("ready"))), age=age)
        defaults = {"phase": "Running", "podIP": "10.0.0.2", "conditions": [ready]}
        main = {"name": "main", "image": "web:1", **(container or {})}
        return self.add(
            "Pod",
            name,
            meta={"labels": {"app": name.partition("-")[0]}, **(meta or {})},
            spec={"nodeName": "node-1", "containers": [main], **(spec or {})},
            status=defaults | {"containerStatuses": [status], **(pod_status or {})},
            **options,
        )

    def pending(
        self, name: str, *conditions: Json, spec: Json | None = None, **options: Any
    ) -> Any:
        """Add a pod that has no node."""
        status = {"phase": "Pending", "conditions": conditions, "containerStatuses": []}
        return self.pod(name, spec={"nodeName": "", **(spec or {})}, pod_status=status, **options)

    def workload(
        self, kind: str, name: str, status: Json, spec: Json | None = None, **options: Any
    ) -> Any:
        """Add a workload whose template is labelled like `pod`."""
        labels = {"app": name.partition("-")[0]}
        template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "main"}]}}
        return self.add(
            kind, name, spec={"template": template, **(spec or {})}, status=status, **options
        )

    def deployment(
        self, name: str, replicas: int = 1, available: int = 0, *conditions: Json
    ) -> tuple[Any, Any]:
        """Add a Deployment and its ReplicaSet, both with these conditions."""
        status = {"replicas": replicas, "updatedReplicas": replicas, "conditions": conditions}
        status["availableReplicas"] = available
        deployment = self.workload("Deployment", name, status, {"replicas": replicas})
        return deployment, self.workload(
            "ReplicaSet", f"{name}-1", status, {"replicas": replicas}, owner=deployment
        )

    def service(self, name: str, target: int | str = 8080, age: int = OLD_S, **spec: Any) -> Any:
        """Add a Service on port 80 that selects the label `app` with its name."""
        ports = [{"port": 80, "targetPort": target, "protocol": "TCP"}]
        return self.add(
            "Service", name, age=age, spec={"selector": {"app": name}, "ports": ports, **spec}
        )

    def ingress(
        self, name: str, service: str, port: int = 80, meta: Json | None = None, **spec: Any
    ) -> Any:
        """Add an Ingress that has an address, unless it names a class."""
        backend = {"service": {"name": service, "port": {"number": port}}}
        rules = [{"http": {"paths": [{"backend": backend}]}}]
        status = (
            {}
            if "ingressClassName" in spec
            else {"loadBalancer": {"ingress": [{"ip": "10.1.0.1"}]}}
        )
        return self.add("Ingress", name, meta=meta, spec={"rules": rules, **spec}, status=status)

    def node(self, name: str, *conditions: Json, **fields: Any) -> Any:
        """Add a node, which is ready if no conditions are given."""
        status = {"conditions": conditions or [condition("Ready", "True")]}
        return self.add("Node", name, status=status, **fields)

    def event(
        self,
        obj: Any,
        reason: str,
        message: str,
        *,
        first: int = 60,
        last: int = 1,
        count: int = 3,
    ) -> Any:
        """Add a Warning event; a pod's event refers to its container."""
        meta = obj.metadata
        involved = {"kind": obj.kind, "namespace": meta.namespace, "name": meta.name}
        involved["resourceVersion"] = meta.resource_version
        return self.add(
            "Event",
            f"{meta.name}.{reason}.{last}",
            involvedObject=involved | {"uid": meta.uid, "fieldPath": "spec.containers{main}"},
            type="Warning",
            reason=reason,
            message=message,
            firstTimestamp=ago(first),
            lastTimestamp=ago(last),
            count=count,
        )
