"""The storage version migrator."""

import random

import pytest

from pybernetes.api.apiextensions_v1 import CustomResourceDefinition as Crd
from pybernetes.api.storagemigration_v1 import StorageVersionMigration as Migration
from pybernetes.machinery import errors
from pybernetes.services.controller.loops.storage import rewriting
from tests.support.simulated_cluster.manifests import Widget

CRD = "widgets.example.com"
SPEC = {"resource": {"group": "example.com", "resource": "widgets"}}
NAMES = [f"w{number:02}" for number in range(25)]


@pytest.fixture
def cluster(start, monkeypatch):
    monkeypatch.setattr(rewriting, "PAGE_OBJECTS", 4)
    cluster = start("storage-version-migrator", emulated_version="1.37")
    cluster.serve(Crd, Widget)
    versions = [{"name": "v0", "storage": False}, {"name": "v1", "storage": True}]
    cluster.put(Crd, CRD, spec={"versions": versions}, status={"storedVersions": ["v0", "v1"]})
    for name in NAMES:
        cluster.put(Widget, name)
    return cluster


def status(cluster, name="a"):
    conditions = cluster.get(Migration, name).status.conditions
    return {each.type: each.message for each in conditions if each.status == "True"}


def crd_status(cluster):
    status = cluster.get(Crd, CRD).status
    return status.stored_versions, status.conditions[0].message


def patched(cluster):
    calls = cluster.api.objects.calls
    return {name for method, plural, name in calls if (method, plural) == ("Patch", "widgets")}


def stall(cluster, *names):
    """Start migrations of which the first cannot count its objects."""
    for name in names:
        cluster.put(Migration, name, spec=SPEC)
    while not cluster.api.objects.get(Migration, names[0]).status.resource_version:
        cluster.wait(0.001)
    cluster.api.refused.add("widgets")
    cluster.wait(5)


def resume(cluster):
    cluster.api.refused.clear()
    cluster.wait(30)


def test_migrations_of_a_resource_run_in_turn_and_update_its_crd(cluster):
    stall(cluster, "a", "b")
    assert status(cluster)["Running"].endswith("; transient error: the conversion webhook failed")
    assert status(cluster, "b") == {}
    assert crd_status(cluster) == (("v0", "v1"), "Migration a is running")
    resume(cluster)
    assert status(cluster) == status(cluster, "b") == {"Succeeded": "Migration completed"}
    text = "The migration has succeeded and the stored versions have been updated"
    assert (patched(cluster), crd_status(cluster)) == ({*NAMES}, (("v1",), text))


def test_objects_written_since_the_start_are_skipped_and_a_changed_crd_keeps_its_versions(cluster):
    stall(cluster, "a")
    cluster.edit(Widget, NAMES[0], labels={"new": "yes"})
    cluster.edit(Crd, CRD, spec={"scope": "Namespaced"})
    resume(cluster)
    assert patched(cluster) == {*NAMES[1:]}
    versions, message = crd_status(cluster)
    assert versions == ("v0", "v1")
    assert message.endswith("have not been updated due to a generation mismatch")


def test_deleting_a_migration_stops_it(cluster):
    stall(cluster, "a")
    cluster.delete(Migration, "a")
    cluster.wait()
    resume(cluster)
    assert patched(cluster) == set()


def test_a_refused_request_fails_the_migration_and_keeps_the_stored_versions(cluster):
    stall(cluster, "a")
    cluster.api.objects.fail("List", errors.Forbidden("not for you"))
    resume(cluster)
    assert status(cluster) == {"Failed": "migration encountered unhandled error: not for you"}
    assert crd_status(cluster) == (("v0", "v1"), "The migration has failed")


def test_a_migration_fails_if_its_crd_is_deleted(cluster):
    stall(cluster, "a")
    cluster.serve(Crd)
    cluster.delete(Crd, CRD)
    cluster.wait(30)
    text = "migration encountered unhandled error: unable to obtain GVR from discovery"
    assert status(cluster) == {"Failed": text}


@pytest.mark.parametrize("appears", [True, False])
def test_a_migration_waits_a_minute_for_its_resource(cluster, appears):
    cluster.serve(Crd)
    cluster.put(Migration, "a", spec=SPEC)
    cluster.wait(50)
    assert status(cluster) == {"Running": "The migration is running"}
    if appears:
        cluster.serve(Crd, Widget)
        cluster.edit(Crd, CRD, labels={"established": "yes"})
    cluster.wait(5 if appears else 15)
    failed = {"Failed": "resource does not exist in discovery"}
    assert status(cluster) == ({"Succeeded": "Migration completed"} if appears else failed)


@pytest.mark.sampled
@pytest.mark.invariant
@pytest.mark.parametrize("seed", range(20))
def test_stored_versions_shrink_only_after_every_object_is_patched_despite_faults(cluster, seed):
    rng = random.Random(seed)
    store = cluster.api.objects
    faults = (errors.Gone, errors.TooManyRequests, errors.Internal)
    cluster.put(Migration, "a", spec=SPEC)
    for _ in range(10):
        cluster.wait(rng.random() / 4)
        if rng.random() < 0.3:
            cluster.restart()
        else:
            store.fail(rng.choice(["List", "Patch"]), rng.choice(faults)("injected"))
        if store.get(Crd, CRD).status.stored_versions == ("v1",):
            assert patched(cluster) == {*NAMES}
    cluster.wait(100)
    assert (status(cluster), crd_status(cluster)[0]) == (
        {"Succeeded": "Migration completed"},
        ("v1",),
    )
    assert patched(cluster) == {*NAMES}
