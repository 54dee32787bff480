"""An invalid KubeSchedulerConfiguration is refused with the path of the field at fault."""

import re

import pytest

from pybernetes.services.scheduler.core.settings.configuration import settings_of

FILE = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
BALANCED = "NodeResourcesBalancedAllocation"
ZONE = {"topologyKey": "zone", "maxSkew": 1}
SPREAD = ZONE | {"whenUnsatisfiable": "DoNotSchedule"}
POINT = {"utilization": 1, "score": 1}
GPU = {"name": "example.com/gpu"}
NO_SORT = {"plugins": {"queueSort": {"disabled": [{"name": "*"}]}}}


def args(plugin, **members):
    return {"profiles": [{"pluginConfig": [{"name": plugin, "args": members}]}]}


def ratio(*shape, type_="RequestedToCapacityRatio"):
    strategy = {"type": type_, "resources": [], "requestedToCapacityRatio": {"shape": shape}}
    return args("NodeResourcesFit", scoringStrategy=strategy)


def prefer(operator, *values, key="a", part="matchExpressions"):
    term = {"preference": {part: [{"key": key, "operator": operator, "values": values}]}}
    affinity = {"preferredDuringSchedulingIgnoredDuringExecution": [term]}
    return args("NodeAffinity", addedAffinity=affinity)


def spread(*constraints):
    return args("PodTopologySpread", defaultingType="List", defaultConstraints=constraints)


def extenders(count=1, **members):
    return {"extenders": [{"urlPrefix": "http://extender", **members}] * count}


def preemption(share, count):
    members = {"minCandidateNodesPercentage": share, "minCandidateNodesAbsolute": count}
    return args("DefaultPreemption", **members)


def enabled(*plugins):
    return {"profiles": [{"plugins": {"score": {"enabled": plugins}}}]}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("members", "error"),
    [
        (ratio(), "shape: Required"),
        (ratio(POINT, POINT), "shape[1].utilization: Invalid"),
        (ratio(POINT, type_="MostAllocated"), "requestedToCapacityRatio: Forbidden"),
        (args("NodeResourcesFit", ignoredResources=["-"]), "ignoredResources[0]: Invalid"),
        (args("NodeResourcesFit", ignoredResourceGroups=["a/-"]), "can't contain '/'"),
        (args(BALANCED, resources=[GPU | {"weight": 0}, GPU]), "resources[1].name: Duplicate"),
        (args(BALANCED, resources=[GPU | {"weight": 2}]), "must be 1"),
        (args(BALANCED, resources=[], kind="Other"), "Other"),
        (prefer("Exists", key="-"), "[0].key: Invalid"),
        (prefer("Like"), "operator: Unsupported"),
        (prefer("In"), "values: Required"),
        (prefer("Exists", "1"), "values: Forbidden"),
        (prefer("Gt", "one"), "must be one integer"),
        (prefer("In", "a", part="matchFields"), "matchFields[0].key: Unsupported"),
        (spread(SPREAD | {"maxSkew": 0}), "maxSkew: Invalid"),
        (spread(SPREAD | {"topologyKey": "-"}), "topologyKey: Invalid"),
        (spread(ZONE | {"whenUnsatisfiable": "Wait"}), "whenUnsatisfiable: Unsupported"),
        (spread(SPREAD | {"labelSelector": {}}), "labelSelector: Forbidden"),
        (spread(SPREAD, SPREAD), "defaultConstraints[1]: Duplicate"),
        (preemption(1, -1), "minCandidateNodesAbsolute: Invalid"),
        (preemption(0, 0), "cannot be zero at the same time"),
        (args("VolumeBinding", bindTimeoutSeconds=-1), "bindTimeoutSeconds: Invalid"),
        (args("VolumeBinding", shape=[POINT]), "shape: Forbidden"),
        (args("DynamicResources", bindingTimeout="1ms"), "at least 1 second"),
        (extenders(urlPrefix="extender"), "must begin with http://"),
        (extenders(httpTimeout="-1s"), "httpTimeout: Invalid"),
        (extenders(tlsConfig={"insecure": True, "caFile": "ca"}), "insecure: Forbidden"),
        (extenders(tlsConfig={"certFile": "crt"}), "keyFile: Required"),
        (extenders(managedResources=[{"name": "-"}]), "managedResources[0].name: Invalid"),
        (extenders(managedResources=[{"name": "cpu"}]), "invalid extended resource name"),
        (extenders(2, managedResources=[GPU]), "[1].managedResources[0].name: Duplicate"),
        (extenders(2, bindVerb="bind"), "only one extender can implement bind"),
        ({"podInitialBackoffSeconds": 0}, "podInitialBackoffSeconds: Invalid"),
        ({"profiles": [{"schedulerName": "a"}] * 2}, "schedulerName: Duplicate"),
        ({"profiles": [{"pluginConfig": [{"name": "NodeAffinity"}] * 2}]}, "Duplicate"),
        (enabled({"name": "ImageLocality"}, {"name": "ImageLocality"}), "enabled[1]"),
        (enabled({"name": "EBSLimits"}), "has been removed"),
        (args("EBSLimits"), "has been removed"),
        ({"profiles": [{"schedulerName": "a"}, {"schedulerName": "b", **NO_SORT}]}, "queueSort"),
        (enabled({"name": "ImageLocality", "weight": -1}), "weight: Invalid"),
    ],
)
def test_the_field_at_fault_is_named(members, error):
    with pytest.raises(ValueError, match=re.escape(error)):
        settings_of(FILE | members)


def test_valid_settings_are_accepted_and_one_without_effect_gets_a_warning():
    assert settings_of(FILE | prefer("In", "a", key="metadata.name", part="matchFields"))[1] == ()
    (warning,) = settings_of(FILE | {"profiles": [{"percentageOfNodesToScore": 5}]})[1]
    assert "percentageOfNodesToScore" in warning
