from dataclasses import replace

import pytest

from pybernetes.cluster import launch
from pybernetes.cluster.node_timeouts import VARIABLES, timeouts_s
from pybernetes.cluster.plan import listeners, processes
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.config import parse
from pybernetes.services.apiserver.config import Config as ApiServerConfig
from pybernetes.services.controller.config import Config as ControllerConfig


def spec_of(tmp_path, *, strict):
    spec = ClusterSpec(data_dir=tmp_path, strict=strict)
    return replace(spec, ports={name: 20_000 + i for i, name in enumerate(listeners(spec))})


def timeouts(spec, environ):
    """Return the seconds until a node is NotReady, and until a Deployment's pod leaves it."""
    by_name = {process.name: process for process in processes(spec)}
    controller, apiserver = (
        parse(config, by_name[name].program, by_name[name].flags, environ)
        for config, name in ((ControllerConfig, "controller"), (ApiServerConfig, "apiserver"))
    )
    toleration_s = apiserver.controlled_pod_toleration_s or apiserver.default_toleration_s
    return controller.node_monitor_grace_s, toleration_s


@pytest.mark.parametrize(("strict", "expected"), [(False, (8, 5)), (True, (50, 300))])
def test_no_strict_shortens_the_timeouts_of_kubernetes(tmp_path, strict, expected):
    spec = spec_of(tmp_path, strict=strict)
    assert timeouts(spec, {}) == timeouts_s(spec, {}) == expected


@pytest.mark.parametrize(("version", "grace_s"), [("1.31", 40), ("1.32", 50)])
def test_the_grace_period_is_that_of_the_release(tmp_path, version, grace_s):
    spec = replace(spec_of(tmp_path, strict=True), kubernetes_version=version)
    assert timeouts(spec, {}) == (grace_s, 300)


def test_variables_shorten_the_timeouts(tmp_path):
    spec = spec_of(tmp_path, strict=True)
    environ = dict(zip(VARIABLES, ("40", "3"), strict=True))
    assert timeouts(spec, environ) == timeouts_s(spec, environ) == (40, 3)
    assert launch.overridden(spec, environ) == []


@pytest.mark.core
@pytest.mark.parametrize(("strict", "expected_s"), [(False, 300), (True, 7)])
def test_a_cluster_in_this_process_reads_the_variables_unless_its_timeouts_are_short(
    pyb_factory, monkeypatch, strict, expected_s
):
    monkeypatch.setenv("PYBERNETES_APISERVER_DEFAULT_TOLERATION_S", "7")
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}}
    pod["spec"] = {"containers": [{"name": "main", "image": "web:1"}]}
    with pyb_factory(runtime="fake", strict=strict) as cluster, cluster.namespace() as pyb:
        pyb.apply(pod)
        tolerations = pyb.get("Pod", "web")["spec"]["tolerations"]
    assert {toleration["tolerationSeconds"] for toleration in tolerations} == {expected_s}
