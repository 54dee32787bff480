"""The declared features that a pod and its updates require."""

from pybernetes.rules.declared_features import (
    INIT_RESIZE,
    POD_RESIZE,
    RESTART_ALL,
    required_by,
    required_by_update,
)
from tests.support.builders import pod


def cpu(amount):
    return {"requests": {"cpu": amount}}


def test_only_a_rule_that_restarts_all_containers_requires_a_feature():
    def required(action):
        init = {"name": "init", "restartPolicyRules": [{"action": action}]}
        return required_by(pod(initContainers=[init]).spec)

    assert (required("Restart"), required("RestartAllContainers")) == ((), (RESTART_ALL,))


def test_resizes_of_the_pod_and_of_init_containers_require_features():
    def spec(whole="1", init="1", sidecar="1"):
        containers = [
            {"name": "init", "resources": cpu(init)},
            {"name": "sidecar", "resources": cpu(sidecar), "restartPolicy": "Always"},
        ]
        return pod(resources=whole and cpu(whole), initContainers=containers).spec

    assert required_by_update(spec(), spec(whole="1000m", sidecar="2")) == ()
    assert required_by_update(spec(whole=None), spec()) == (POD_RESIZE,)
    assert required_by_update(spec(), spec("2", "2")) == (POD_RESIZE, INIT_RESIZE)
