"""Which nodes make the API server refuse an object."""

import pytest

from pybernetes.contracts.gaps import ANNOTATION, NodeGaps
from pybernetes.machinery.errors import Forbidden
from pybernetes.rules.node_labels import SIMULATED
from pybernetes.services.apiserver.admission.host_gaps import HostGaps
from tests.support.admission import Objects, admission_attributes

REASONS = {"user-ids": "no range. Fix: add one", "network-policy": "no module. Fix: load it"}
NODES = {
    "lacking": {"annotations": NodeGaps(REASONS).annotations() | {"other": ""}},
    "accepting": {"annotations": NodeGaps(REASONS, tuple(REASONS)).annotations()},
    "complete": {},
    "damaged": {"annotations": {ANNOTATION: "["}},
    "simulated": {"labels": {SIMULATED: "true"}},
}
POD_SPEC = {"securityContext": {"fsGroup": 7}}
WORKLOAD_SPEC = {"template": {"spec": POD_SPEC}}


def node(name):
    fields = {
        field: {key: value for key, value in values.items() if value is not None}
        for field, values in NODES[name].items()
    }
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, **fields}}


async def refusal(node_names, *kind, **parts):
    plugin = HostGaps(Objects(*map(node, node_names)))
    attributes = admission_attributes(*kind, **parts)
    assert plugin.handles(attributes.verb, attributes.resource, "")
    try:
        await plugin.validate(attributes)
    except Forbidden as error:
        assert plugin.cache_key(attributes) is None
        return error.message
    return ""


@pytest.mark.parametrize(
    ("nodes", "refuses_policy", "refuses_pod"),
    [
        ([], False, False),
        (["lacking"], True, True),
        (["lacking", "complete"], True, False),
        (["lacking", "simulated"], True, False),
        (["accepting"], False, False),
        (["damaged"], False, False),
        (["simulated"], False, False),
    ],
)
async def test_a_policy_needs_every_node_and_a_pod_needs_one(nodes, refuses_policy, refuses_pod):
    assert bool(await refusal(nodes, "NetworkPolicy", "networking.k8s.io/v1")) == refuses_policy
    assert bool(await refusal(nodes, "Pod", spec=POD_SPEC)) == refuses_pod
    assert bool(await refusal(nodes, "Job", "batch/v1", spec=WORKLOAD_SPEC)) == refuses_pod


async def test_an_update_is_refused_only_for_a_gap_that_is_new_to_the_object():
    async def update_from(old_spec):
        old = {"metadata": {"name": "web"}, "spec": old_spec}
        return await refusal(["lacking"], "Deployment", "apps/v1", spec=WORKLOAD_SPEC, old=old)

    assert await update_from(WORKLOAD_SPEC) == ""
    message = await update_from({"template": {"spec": {}}})
    for part in ("securityContext.fsGroup", "node lacking", "Fix: add one", "accept-gap user-ids"):
        assert part in message
