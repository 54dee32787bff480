"""What `why` adds for a local rootless cluster."""

import pytest

from pybernetes.cluster.settings import ISOLATED
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.diagnosis.core.findings import ERROR, Finding
from pybernetes.linux import high_ports
from pybernetes.machinery.host_restrictions import USE_FULL
from pybernetes.operations.doctor.findings import moved_ports, with_hint
from tests.support.scenes import tree, typed

BALANCED = {"loadBalancer": {"ingress": [{"ip": "127.96.255.1"}]}}


@pytest.mark.parametrize(
    ("privileged", "is_traced", "status", "addresses"),
    [
        (False, False, {}, ["127.96.0.5:64080."]),
        (False, False, BALANCED, ["127.96.255.1:64080."]),
        (False, True, BALANCED, ["127.96.255.1:64080."]),
        (True, False, BALANCED, []),
    ],
)
def test_the_real_port_is_named_for_a_port_below_1024(
    tmp_path, privileged, is_traced, status, addresses
):
    spec = ClusterSpec(tmp_path, privileged=privileged, rootless_network=ISOLATED)
    spec.run.mkdir()
    if is_traced:
        (spec.run / high_ports.MARKER).touch()
    ports = {"clusterIP": "127.96.0.5", "ports": [{"port": 80}, {"port": 8080}]}
    notes = moved_ports(spec, typed(tree("Service", "web", spec=ports, status=status)))
    assert [each.split()[-1] for each in notes] == addresses


async def test_a_hint_says_that_it_restarts_the_cluster(tmp_path):
    finding = Finding(ERROR, "CrashLoopBackOff", "", (), log=("could not resolve host",))
    hinted = await with_hint(
        ClusterSpec(tmp_path, privileged=False, rootless_network="host"), None, finding
    )
    assert hinted.next.endswith(f"This restarts the cluster and all pods: {USE_FULL}")
