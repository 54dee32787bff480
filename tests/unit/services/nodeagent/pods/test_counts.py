from contextlib import suppress

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.services.nodeagent.pods.counts import Counts
from tests.support.builders import pod_tree


def test_only_pods_with_a_user_namespace_and_their_errors_are_counted():
    counts = Counts()
    for host_users in (False, True, None):
        pod = msgspec.convert(pod_tree(hostUsers=host_users), Pod)
        with counts.track_sandbox(pod):
            pass
        with suppress(OSError), counts.track_sandbox(pod):
            raise OSError("no namespace")
    values = {each.name: each.value for metric in counts.metrics() for each in metric.samples}
    assert values["kubelet_started_user_namespaced_pods_total"] == 2
    assert values["kubelet_started_user_namespaced_pods_errors_total"] == 1
