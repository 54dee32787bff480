"""The validation of older releases that later ones have relaxed."""

import pytest
import yaml

from pybernetes.services.apiserver.core.emulation.rules import RULES, UPDATE_RULES

SLEEPS = "{postStart: {sleep: {seconds: 1}}, preStop: {sleep: {seconds: 0}}}"
RESTARTS = "{restartPolicy: Always, restartPolicyRules: [{action: RestartAllContainers}]}"
SCOPE = "VolumeAttributesClass"
MEMORY = "spec.containers[0].resources.limits[memory]"


def read(text):
    return yaml.load(f"{{{text}}}", yaml.CSafeLoader)


@pytest.mark.parametrize(
    ("rule", "part", "fields"),
    [
        ("variable_names", "containers: [{env: [{name: 1a}, {}]}]", "containers[0].env[0].name"),
        (
            "zero_sleep",
            f"containers: [{{lifecycle: {SLEEPS}}}]",
            "containers[0].lifecycle.preStop.sleep",
        ),
        ("search_domains", "searches: [a.b., a_b]", "searches[1]"),
        (
            "restart_policies",
            "initContainers: [{}, {restartPolicy: Never}]",
            "initContainers[1].restartPolicy",
        ),
        (
            "restart_policies",
            "containers: [{}, {restartPolicy: Never}]",
            "containers[1].restartPolicy",
        ),
        (
            "restart_all_containers",
            f"containers: [{RESTARTS}]",
            "containers[0].restartPolicyRules[0].action",
        ),
        (
            "restart_all_containers",
            "initContainers: [{}, {restartPolicy: Always, restartPolicyRules: [{}]}]",
            "initContainers[1].restartPolicyRules",
        ),
        (
            "spread_label_keys",
            "matchLabelKeys: [a, b], labelSelector: {matchLabels: {b: c}}",
            "matchLabelKeys[1]",
        ),
        ("backend_name", "name: 1a", "name"),
        ("backend_name", "", ""),
        ("quota_scopes", f"scopes: [{SCOPE}]", "scopes"),
        (
            "quota_scopes",
            f"scopeSelector: {{matchExpressions: [{{scopeName: {SCOPE}}}]}}",
            "scopeSelector.matchExpressions.scopeName",
        ),
    ],
)
def test_rule_reports_what_the_older_release_refused(rule, part, fields):
    causes = RULES[rule][1](read(part), "spec")
    assert [cause.field.removeprefix("spec.") for cause in causes] == fields.split()


def limited(memory, key="containers", **more):
    return {key: [{"name": "a", "resources": {"limits": {"memory": memory}}, **more}]}


def storage(size):
    return {"resources": {"requests": {"storage": size}}}


def drivers(**counts):
    return {"drivers": [{"name": name, "allocatable": {"count": n}} for name, n in counts.items()]}


def job(memory):
    return {"template": {"spec": limited(memory)}}


RESTART = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
INIT = "initContainers"


@pytest.mark.parametrize(
    ("rule", "old", "new", "fields"),
    [
        ("revision_history_limit", {}, {"revisionHistoryLimit": 1}, "spec"),
        ("csi_node_drivers", drivers(a=1), drivers(a=2, b=1), "spec.drivers"),
        ("smaller_storage_request", storage("2"), storage("1"), "spec.resources.requests.storage"),
        ("job_resources", job("1"), job("2"), "spec.template"),
        ("started_job_template", job("1"), job("2"), "spec.template"),
        ("memory_limit_decrease", limited("2"), limited("1"), MEMORY),
        ("memory_limit_decrease", limited(""), limited("1"), MEMORY),
        ("memory_limit_decrease", limited("2"), limited("1", resizePolicy=RESTART), ""),
        ("init_container_resize", limited("1", INIT), limited("2", INIT), "spec"),
        (
            "init_container_resize",
            limited("1", INIT),
            limited("2", INIT, restartPolicy="Always"),
            "",
        ),
    ],
)
def test_update_rule_reports_only_a_change(rule, old, new, fields):
    check = UPDATE_RULES[rule][1]
    before = {"spec": old, "status": {"startTime": "set"}}
    assert [cause.field for cause in check({"spec": new}, before)] == fields.split()
    assert list(check({"spec": old}, {"spec": old})) == []
