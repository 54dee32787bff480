import pytest

from pybernetes.client.resources import UnknownResource
from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery.errors import Forbidden, Timeout
from pybernetes.testbed.explore.scenario import ExploreError
from pybernetes.testbed.writes import attribute_errors_to


@pytest.mark.parametrize(
    ("error", "kind", "cause"),
    [
        (UnknownResource("Table"), ExploreError, "no kind Table in example.com/v1; install CRDs"),
        (Forbidden("no"), ExploreError, "no"),
        (Timeout("Deadline Exceeded"), ClusterError, "the API server did not respond in time"),
    ],
)
def test_a_failed_write_names_its_file(error, kind, cause):
    with (
        pytest.raises(kind, match=f"^a.yaml: {cause}"),
        attribute_errors_to("a.yaml", "Table", "example.com/v1"),
    ):
        raise error
