"""Requests to CRD conversion webhooks, and validation of their responses."""

import copy
from typing import Any

import pytest

from pybernetes.machinery.errors import Unexplained
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.custom import conversion

SUBJECT = "a.b/v1, Kind=Thing"


def thing(version: str = "v1", **metadata: Any) -> Json:
    defaults = {"name": "a", "namespace": "n", "uid": "u", "generation": 2, "labels": {"x": "y"}}
    return {"apiVersion": f"a.b/{version}", "kind": "Thing", "metadata": defaults | metadata}


def review_response(*objects: Any, **response: Any) -> Json:
    """Return a ConversionReview response with these objects."""
    defaults = {"uid": "1", "result": {"status": "Success"}, "convertedObjects": list(objects)}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "ConversionReview",
        "response": defaults | response,
    }


REVIEW = conversion.review([thing()], "a.b/v2", "1", ["v3", "v1", "v1beta1"])


def test_first_supported_review_version_is_used() -> None:
    assert REVIEW["apiVersion"] == "apiextensions.k8s.io/v1"
    assert REVIEW["request"] == {"uid": "1", "desiredAPIVersion": "a.b/v2", "objects": [thing()]}
    with pytest.raises(Unexplained, match="no supported conversion review versions"):
        conversion.review([], "a.b/v2", "1", ["v3"])


def test_a_webhook_changes_labels_and_annotations_but_no_other_metadata() -> None:
    returned = thing(
        "v2", generation=9, labels={"l": "m"}, annotations={"a": "b"}, finalizers=["x"]
    )
    converted = conversion.converted(
        REVIEW, review_response({**returned, "spec": {"new": 1}}), SUBJECT
    )
    expected = thing("v2", labels={"l": "m"}, annotations={"a": "b"})
    assert converted == [{**expected, "spec": {"new": 1}}]


@pytest.mark.parametrize(
    ("response", "why"),
    [
        (review_response(), "returned 0 objects, expected 1"),
        (review_response(uid="2"), 'failed: expected response.uid="1", got "2"'),
        (review_response(result={"status": "Failure", "message": "no way"}), "failed: no way"),
        (review_response(result={}), "failed: response.result.status was '', not 'Success'"),
        ({**review_response(), "response": None}, "failed: no response provided"),
        (
            {**review_response(), "kind": "Other"},
            "failed: expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, "
            "got apiextensions.k8s.io/v1, Kind=Other",
        ),
        (
            review_response(thing("v3")),
            "returned invalid object at index 0: invalid groupVersion (expected a.b/v2, received "
            "a.b/v3)",
        ),
        (
            review_response({**thing("v2"), "kind": "X"}),
            "returned invalid object at index 0: invalid kind (expected Thing, received X)",
        ),
        (
            review_response(thing("v2", name="b")),
            "returned invalid object: must have the same name: a != b",
        ),
        (
            review_response(thing("v2", labels={"a": 1})),
            "returned invalid metadata: metadata.labels[a] must be a string, but is int64 in "
            "converted object",
        ),
    ],
)
def test_invalid_webhook_response_has_an_error_message(response: Json, why: str) -> None:
    with pytest.raises(Unexplained) as raised:
        conversion.converted(copy.deepcopy(REVIEW), response, SUBJECT)
    assert raised.value.message == f"conversion webhook for {SUBJECT} {why}"
