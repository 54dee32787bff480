"""The PodSecurity admission plugin: enforce, warn and audit modes."""

from typing import Any

import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver import request_notes
from pybernetes.services.apiserver.admission.pod_security import PodSecurity
from tests.support.admission import Objects, admission_attributes, rejection_message

PREFIX = "pod-security.kubernetes.io/"
BAD: Json = {"hostPID": True, "containers": [{"name": "a", "image": "x"}]}
MINDED = "host namespaces (hostPID=true)"


def namespace(**labels: str) -> Json:
    found = {PREFIX + key.replace("_", "-"): value for key, value in labels.items()}
    return {
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {"name": "default", "labels": found},
    }


def pod(name: str, owner: str = "", **spec: Any) -> Json:
    references = [{"uid": owner, "controller": True}] if owner else []
    metadata = {"name": name, "namespace": "default", "ownerReferences": references}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {**BAD, **spec}}


def plugin(*trees: Json, **configuration: Any) -> PodSecurity:
    return PodSecurity(Objects(*trees), FakeClock(), configuration)


async def test_everything_is_allowed_by_default() -> None:
    assert not await rejection_message(plugin(namespace()), "Pod", spec=BAD)


def test_pods_like_another_are_noted_where_they_may_do_everything() -> None:
    said = request_notes.begin()
    assert plugin(namespace(warn="baseline")).basis(admission_attributes("Pod", spec=BAD)) is None
    assert plugin(namespace()).basis(admission_attributes("Deployment", "apps/v1")) == ""
    assert said.annotations == {}
    assert plugin(namespace()).basis(admission_attributes("Pod", spec=BAD)) == ""
    assert said.annotations == {f"{PREFIX}enforce-policy": "privileged:latest"}


async def test_a_pod_is_refused_warned_of_and_noted() -> None:
    said = request_notes.begin()
    enforcing = plugin(namespace(enforce="baseline", audit="baseline"))
    assert await rejection_message(enforcing, "Pod", spec=BAD) == (
        f'pods "web" is forbidden: violates PodSecurity "baseline:latest": {MINDED}'
    )
    would = f'would violate PodSecurity "baseline:latest": {MINDED}'
    assert said.warnings == []
    assert said.annotations == {
        f"{PREFIX}enforce-policy": "baseline:latest",
        f"{PREFIX}audit-violations": would,
    }
    assert not await rejection_message(plugin(namespace(warn="baseline")), "Pod", spec=BAD)
    assert said.warnings == [would]


async def test_workloads_are_warned_of_what_their_pods_will_meet() -> None:
    said = request_notes.begin()
    strict = plugin(namespace(enforce="baseline", enforce_version="v1.30"))
    spec = {"template": {"spec": BAD}}
    assert not await rejection_message(strict, "Deployment", "apps/v1", spec=spec)
    assert said.warnings == [f'would violate PodSecurity "baseline:v1.30": {MINDED}']


async def test_a_pod_that_is_there_is_judged_again_only_for_another_image() -> None:
    strict = plugin(namespace(enforce="baseline"))
    assert not await rejection_message(strict, "Pod", old={"spec": BAD}, spec=BAD)
    old = {"spec": {**BAD, "containers": [{"name": "a", "image": "y"}]}}
    assert await rejection_message(strict, "Pod", old=old, spec=BAD)


@pytest.mark.parametrize(
    ("exemptions", "spec"),
    [({"namespaces": ["default"]}, {}), ({"runtimeClasses": ["vm"]}, {"runtimeClassName": "vm"})],
)
async def test_some_are_exempt(exemptions: Json, spec: Json) -> None:
    lax = plugin(namespace(enforce="restricted"), exemptions=exemptions)
    assert not await rejection_message(lax, "Pod", spec={**BAD, **spec})


async def test_the_default_is_a_matter_of_configuration() -> None:
    strict = plugin(namespace(), defaults={"enforce": "baseline", "enforce-version": "v1.20"})
    assert 'violates PodSecurity "baseline:v1.20"' in await rejection_message(
        strict, "Pod", spec=BAD
    )
    with pytest.raises(ValueError, match="must be one of privileged, baseline, restricted"):
        plugin(defaults={"warn": "strict"})


async def test_labels_without_sense_are_refused_and_enforce_everything() -> None:
    wrong = namespace(enforce="strict", warn_version="1.30")
    del wrong["apiVersion"], wrong["kind"]
    assert await rejection_message(plugin(), "Namespace", **wrong) == (
        f'Namespace "default" is invalid: [metadata.labels[{PREFIX}enforce]: Invalid value: '
        f'"strict": must be one of privileged, baseline, restricted, metadata.labels[{PREFIX}'
        'warn-version]: Invalid value: "1.30": must be "latest" or "v1.x"]'
    )
    assert not await rejection_message(plugin(), "Namespace", old=wrong, **wrong)
    assert 'violates PodSecurity "restricted:latest"' in await rejection_message(
        plugin(namespace(enforce="strict")), "Pod", spec=BAD
    )


async def test_a_stricter_namespace_warns_of_the_pods_that_it_has() -> None:
    pods = [pod("b", "set"), pod("a", "set"), pod("c"), pod("d", hostPID=False, hostIPC=True)]
    said = request_notes.begin()
    strict = namespace(enforce="baseline")
    parts = {"metadata": strict["metadata"]}
    assert not await rejection_message(plugin(*pods), "Namespace", old=namespace(), **parts)
    assert said.warnings == [
        'existing pods in namespace "default" violate the new PodSecurity enforce level '
        '"baseline:latest"',
        "a (and 3 other pods): host namespaces",
    ]
    said = request_notes.begin()
    assert not await rejection_message(plugin(*pods), "Namespace", old=strict, **parts)
    assert said.warnings == []
