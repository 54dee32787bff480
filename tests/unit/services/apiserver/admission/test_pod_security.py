"""The PodSecurity admission plugin: enforce, warn and audit modes."""

from typing import Any

import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.admission.pod_security import PodSecurity
from pybernetes.services.apiserver.core import request_notes
from tests.support.admission import Objects, admission_attributes, rejection_message

PREFIX = "pod-security.kubernetes.io/"
HOST_PID_SPEC: Json = {"hostPID": True, "containers": [{"name": "a", "image": "x"}]}
VIOLATION = "host namespaces (hostPID=true)"


def namespace(**labels: str) -> Json:
    prefixed = {PREFIX + key.replace("_", "-"): value for key, value in labels.items()}
    return {
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {"name": "default", "labels": prefixed},
    }


def pod(name: str, owner: str = "", **spec: Any) -> Json:
    references = [{"uid": owner, "controller": True}] if owner else []
    metadata = {"name": name, "namespace": "default", "ownerReferences": references}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": metadata,
        "spec": {**HOST_PID_SPEC, **spec},
    }


def plugin(*trees: Json, **configuration: Any) -> PodSecurity:
    return PodSecurity(Objects(*trees), FakeClock(), configuration)


async def test_everything_is_allowed_by_default() -> None:
    assert not await rejection_message(plugin(namespace()), "Pod", spec=HOST_PID_SPEC)


def test_cached_admission_is_annotated_in_a_privileged_namespace() -> None:
    notes = request_notes.begin()
    assert (
        plugin(namespace(warn="baseline")).cache_key(
            admission_attributes("Pod", spec=HOST_PID_SPEC)
        )
        is None
    )
    assert plugin(namespace()).cache_key(admission_attributes("Deployment", "apps/v1")) == ""
    assert notes.annotations == {}
    assert plugin(namespace()).cache_key(admission_attributes("Pod", spec=HOST_PID_SPEC)) == ""
    assert notes.annotations == {f"{PREFIX}enforce-policy": "privileged:latest"}


async def test_violating_pod_is_rejected_warned_about_or_audited() -> None:
    notes = request_notes.begin()
    enforcing = plugin(namespace(enforce="baseline", audit="baseline"))
    assert await rejection_message(enforcing, "Pod", spec=HOST_PID_SPEC) == (
        f'pods "web" is forbidden: violates PodSecurity "baseline:latest": {VIOLATION}'
    )
    warning = f'would violate PodSecurity "baseline:latest": {VIOLATION}'
    assert notes.warnings == []
    assert notes.annotations == {
        f"{PREFIX}enforce-policy": "baseline:latest",
        f"{PREFIX}audit-violations": warning,
    }
    assert not await rejection_message(
        plugin(namespace(warn="baseline")), "Pod", spec=HOST_PID_SPEC
    )
    assert notes.warnings == [warning]


async def test_workload_with_a_violating_template_gets_a_warning() -> None:
    notes = request_notes.begin()
    strict = plugin(namespace(enforce="baseline", enforce_version="v1.30"))
    spec = {"template": {"spec": HOST_PID_SPEC}}
    assert not await rejection_message(strict, "Deployment", "apps/v1", spec=spec)
    assert notes.warnings == [f'would violate PodSecurity "baseline:v1.30": {VIOLATION}']


async def test_pod_update_is_checked_only_if_an_image_changes() -> None:
    strict = plugin(namespace(enforce="baseline"))
    assert not await rejection_message(
        strict, "Pod", old={"spec": HOST_PID_SPEC}, spec=HOST_PID_SPEC
    )
    old = {"spec": {**HOST_PID_SPEC, "containers": [{"name": "a", "image": "y"}]}}
    assert await rejection_message(strict, "Pod", old=old, spec=HOST_PID_SPEC)


@pytest.mark.parametrize(
    ("exemptions", "spec"),
    [({"namespaces": ["default"]}, {}), ({"runtimeClasses": ["vm"]}, {"runtimeClassName": "vm"})],
)
async def test_exempt_namespace_or_runtime_class_is_allowed(exemptions: Json, spec: Json) -> None:
    exempting = plugin(namespace(enforce="restricted"), exemptions=exemptions)
    assert not await rejection_message(exempting, "Pod", spec={**HOST_PID_SPEC, **spec})


async def test_default_level_is_configurable() -> None:
    strict = plugin(namespace(), defaults={"enforce": "baseline", "enforce-version": "v1.20"})
    assert 'violates PodSecurity "baseline:v1.20"' in await rejection_message(
        strict, "Pod", spec=HOST_PID_SPEC
    )
    with pytest.raises(ValueError, match="must be one of privileged, baseline, restricted"):
        plugin(defaults={"warn": "strict"})


async def test_invalid_labels_are_rejected_and_enforce_restricted() -> None:
    invalid = namespace(enforce="strict", warn_version="1.30")
    del invalid["apiVersion"], invalid["kind"]
    assert await rejection_message(plugin(), "Namespace", **invalid) == (
        f'Namespace "default" is invalid: [metadata.labels[{PREFIX}enforce]: Invalid value: '
        f'"strict": must be one of privileged, baseline, restricted, metadata.labels[{PREFIX}'
        'warn-version]: Invalid value: "1.30": must be "latest" or "v1.x"]'
    )
    assert not await rejection_message(plugin(), "Namespace", old=invalid, **invalid)
    assert 'violates PodSecurity "restricted:latest"' in await rejection_message(
        plugin(namespace(enforce="strict")), "Pod", spec=HOST_PID_SPEC
    )


async def test_stricter_level_warns_about_existing_pods() -> None:
    pods = [pod("b", "set"), pod("a", "set"), pod("c"), pod("d", hostPID=False, hostIPC=True)]
    notes = request_notes.begin()
    strict = namespace(enforce="baseline")
    parts = {"metadata": strict["metadata"]}
    assert not await rejection_message(plugin(*pods), "Namespace", old=namespace(), **parts)
    assert notes.warnings == [
        'existing pods in namespace "default" violate the new PodSecurity enforce level '
        '"baseline:latest"',
        "a (and 3 other pods): host namespaces",
    ]
    notes = request_notes.begin()
    assert not await rejection_message(plugin(*pods), "Namespace", old=strict, **parts)
    assert notes.warnings == []
