"""The well-known annotations of a pod, on updates of the pod and of its subresources."""

from collections.abc import Callable

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import CONTAINER, create, update_errors

COST = "controller.kubernetes.io/pod-deletion-cost"
SECCOMP = "container.seccomp.security.alpha.kubernetes.io/c"
TOLERATIONS = "scheduler.alpha.kubernetes.io/tolerations"


def stored_pod(annotations: Json) -> Json:
    """Return a pod whose annotations were not validated, as after a Binding."""
    pod = create("Pod", spec={"containers": [CONTAINER]})
    annotate(annotations)(pod)
    return pod


def annotate(annotations: Json) -> Callable[[Json], None]:
    return lambda pod: pod["metadata"].setdefault("annotations", {}).update(annotations)


@pytest.mark.parametrize("subresource", ["", "status"])
@pytest.mark.parametrize("key", [COST, SECCOMP, TOLERATIONS])
def test_an_update_cannot_add_an_invalid_annotation(key: str, subresource: str) -> None:
    (error,) = update_errors(stored_pod({}), annotate({key: "x"}), subresource=subresource)
    assert key in error


@pytest.mark.parametrize("key", [COST, SECCOMP, TOLERATIONS])
def test_a_node_can_report_the_status_of_a_pod_with_an_invalid_annotation(key: str) -> None:
    def report(pod: Json) -> None:
        pod["status"]["phase"] = "Running"

    assert update_errors(stored_pod({key: "x"}), report, subresource="status") == []


@pytest.mark.parametrize(("subresource", "value"), [("", "x"), ("", "y"), ("status", "y")])
def test_an_invalid_seccomp_annotation_blocks_other_writes(subresource: str, value: str) -> None:
    pod = stored_pod({SECCOMP: "x"})
    (error,) = update_errors(pod, annotate({SECCOMP: value}), subresource=subresource)
    assert error.endswith("must be a valid seccomp profile")


@pytest.mark.parametrize("subresource", ["", "status", "resize", "ephemeralcontainers"])
def test_a_deletion_cost_is_not_validated_once_it_is_invalid(subresource: str) -> None:
    pod = stored_pod({COST: "x"})
    assert update_errors(pod, annotate({COST: "y"}), subresource=subresource) == []
