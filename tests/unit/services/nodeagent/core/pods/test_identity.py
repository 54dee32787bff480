"""The user and groups of a container."""

from pybernetes.services.nodeagent.core.pods.identity import Identity, identity_of
from tests.support.pod_volumes import pod


def test_container_security_context_overrides_the_pods() -> None:
    common = {"runAsUser": 1, "runAsGroup": 2, "supplementalGroups": [3], "fsGroup": 4}
    subject = pod({"securityContext": {"runAsUser": 0}}, securityContext=common)
    assert identity_of(subject, subject.spec.containers[0]) == Identity(0, 2, (3, 4))
    assert identity_of(pod(), pod().spec.containers[0]) == Identity()
