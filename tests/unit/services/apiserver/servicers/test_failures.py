"""The status of a failed gRPC call has the error's details."""

import pytest
from google.rpc import error_details_pb2, status_pb2

from pybernetes.machinery import errors
from pybernetes.services.apiserver.servicers.failures import DETAILS_METADATA_KEY, failure


@pytest.mark.parametrize("reason", ["Invalid", "Forbidden"])
def test_nulls_in_the_causes_of_another_server_become_empty_strings(reason: str) -> None:
    causes = [
        {"field": "spec.size", "reason": "FieldValueInvalid", "message": None},
        {"field": None, "reason": None, "message": "too large"},
    ]
    error = errors.from_status({"reason": reason, "message": "no", "details": {"causes": causes}})

    _, message, trailers = failure(error, "/pybernetes.objects.v1.Objects/Delete")

    status = status_pb2.Status.FromString(dict(trailers)[DETAILS_METADATA_KEY])
    bad_request = error_details_pb2.BadRequest()
    assert status.details[-1].Unpack(bad_request)
    assert message == "no"
    assert [
        (violation.field, violation.reason, violation.description)
        for violation in bad_request.field_violations
    ] == [("spec.size", "FieldValueInvalid", ""), ("", "", "too large")]
