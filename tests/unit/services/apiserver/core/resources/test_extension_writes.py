"""What writes of CRDs, APIServices, Roles and reviews leave in the object."""

from pybernetes.machinery.resource import Resource
from pybernetes.schema import scheme
from pybernetes.services.apiserver.core import strategies
from pybernetes.services.apiserver.core.custom.definition import DEFINITIONS, FINALIZER
from pybernetes.services.apiserver.core.writing import deletion
from pybernetes.services.apiserver.writing.apply_configurations import undo_pruning
from pybernetes.services.apiserver.writing.ownership import set_unstored_managers
from tests.support.api_fuzz.templates import template
from tests.support.writes import NOW


def example(name):
    return template(scheme.load().types[name])


def test_deleting_a_crd_only_marks_it(validator):
    crd = validator.create(example("apiextensions.v1.CustomResourceDefinition"))
    strategy = strategies.for_resource(DEFINITIONS.group, DEFINITIONS.plural)
    marked = deletion.decide(crd, {"propagationPolicy": "Orphan"}, strategy, DEFINITIONS, NOW).obj
    del marked["metadata"]["deletionTimestamp"]
    assert marked["metadata"] == {**crd["metadata"], "finalizers": [FINALIZER]}


def test_local_api_service_is_available_when_it_is_created(validator):
    spec = {"group": "a.example", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1}
    changes = {"metadata.name": "v1.a.example", "spec": spec}
    created = validator.create(example("apiregistration.v1.APIService"), changes)
    assert [each["reason"] for each in created["status"]["conditions"]] == ["Local"]


def test_role_is_stored_without_an_empty_list_of_rules(validator):
    assert "rules" not in validator.create(example("rbac.v1.Role"), {"rules": []})


def test_review_gets_managed_fields():
    resource = Resource("authentication.k8s.io", "v1", "TokenReview", "tokenreviews", False)
    review = {"metadata": {}, "spec": {"token": "a"}}
    set_unstored_managers(resource, review, "me", NOW)
    (entry,) = review["metadata"]["managedFields"]
    assert (entry["manager"], entry["fieldsV1"]) == ("me", {"f:spec": {"f:token": {}}})


def test_applied_nulls_of_a_custom_resource_stay_unless_they_were_defaulted():
    pruned = {"metadata": {}, "spec": {"items": [{"b": 1}]}}
    undo_pruning(pruned, {"metadata": {"a": None}, "spec": {"items": [{"a": None, "b": None}]}})
    assert pruned == {"metadata": {}, "spec": {"items": [{"a": None, "b": 1}]}}
