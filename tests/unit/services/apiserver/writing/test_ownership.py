"""An apply to the status subresource owns exactly the fields that it can change."""

import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.machinery.errors import Conflict
from pybernetes.machinery.releases import Release
from pybernetes.schema import scheme
from pybernetes.services.apiserver.core.custom.kind import served_by
from pybernetes.services.apiserver.writing.ownership import Ownership
from tests.support import custom_resources


def resource_type(kind):
    if kind != "Gadget":
        group = {"Deployment": "apps", "ResourceClaim": "resource.k8s.io"}.get(kind, "")
        return scheme.load().by_kind(group, "v1", kind)
    version = custom_resources.version(subresources={"status": {}})
    return next(served_by(custom_resources.established("gadgets", version)))


@pytest.mark.parametrize(
    ("kind", "metadata"),
    [
        ("Pod", ["f:annotations", "f:labels"]),
        ("Deployment", ["f:annotations"]),
        ("ResourceClaim", []),
        ("Gadget", []),
    ],
)
def test_status_apply_does_not_own_what_the_server_resets(kind, metadata):
    served = resource_type(kind)
    live = {"apiVersion": served.resource.api_version, "kind": kind, "metadata": {"name": "a"}}
    sent = {"name": "a", "labels": {"a": "b"}, "annotations": {"a": "b"}}
    config = {**live, "metadata": sent, "spec": {}, "status": {}}
    _, entries = Ownership(FakeClock()).apply(served, live, config, "m", "status", force=False)
    (owned,) = (each["fieldsV1"] for each in entries if each["manager"] == "m")
    assert sorted(owned.pop("f:metadata", ())) == metadata
    assert owned == {"f:status": {}}


def test_before_1_36_a_status_apply_owns_the_metadata_of_a_resource_claim():
    served = resource_type("ResourceClaim")
    ownership = Ownership(FakeClock(), Release(35))
    live = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": {"name": "a"}}
    config = {**live, "metadata": {"name": "a", "labels": {"a": "b"}}}
    _, entries = ownership.apply(served, live, config, "m", "status", force=False)
    (owned,) = (each["fieldsV1"] for each in entries if each["manager"] == "m")
    assert owned == {"f:metadata": {"f:labels": {"f:a": {}}}}


def test_an_applied_atomic_value_that_omits_a_null_conflicts():
    served = resource_type("PersistentVolumeClaim")
    ownership = Ownership(FakeClock())
    config = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "a"}}
    config["spec"] = {"dataSource": {"kind": "PersistentVolumeClaim", "name": "b"}}
    entries = ownership.after_create(served, config, "first")
    live = {**config, "metadata": {"name": "a", "managedFields": entries}}
    with pytest.raises(Conflict, match=r"\.spec\.dataSource"):
        ownership.apply(served, live, config, "second", "", force=False)
