"""The commands of docs/deployment.md and docs/runbook.md, on lab machines."""

import json

import pytest

from tests.support.document_steps import steps
from tests.support.machines.clusters import join
from tests.support.paths import ROOT

DOCS = ROOT / "docs"


def run(lab, page, name):
    """Run a page's commands; $TOKEN is carried from one machine to the next, as a user would."""
    doc_steps = steps((DOCS / page).read_text(), name)
    assert doc_steps, name
    for step in doc_steps:
        machine = lab.machines[step.machine]
        if step.command.startswith("TOKEN="):
            lab.env["TOKEN"] = machine.run("bash", "-ec", f'{step.command}; printf %s "$TOKEN"')
            continue
        output = machine.run("bash", "-eo", "pipefail", "-c", step.command)
        if step.wanted:
            step.check(output.splitlines())


def deploy(lab):
    for name, subnet in (("one", 0), ("two", 0), ("three", 1), ("four", 1)):
        lab.add(name, subnet)
    run(lab, "deployment.md", "deployment")
    lab.machines["one"].kubectl("create", "configmap", "kept")
    run(lab, "runbook.md", "status")


def states(machine):
    machines = json.loads(machine.pybernetes("status", "--json"))["machines"]
    return {each["name"]: each["state"] for each in machines}


@pytest.mark.timeout(900)
def test_a_cluster_is_deployed_and_every_runbook_procedure_works(lab):
    deploy(lab)
    one, two, three, five = *map(lab.machines.get, ("one", "two", "three")), lab.add("five")
    run(lab, "runbook.md", "maintenance")
    three.power_off()
    for name in ("replace", "leave", "rotate", "backup"):
        run(lab, "runbook.md", name)
    assert states(five) == {"five": "Ready", "one": "Ready", "two": "Ready"}
    one.kubectl("create", "configmap", "after-the-backup")
    two.power_off()
    five.power_off()
    run(lab, "runbook.md", "recover")
    two.boot()
    run(lab, "runbook.md", "rejoin")
    assert states(two) == {"one": "Ready", "two": "Ready"}
    two.kubectl("get", "configmap", "kept", "after-the-backup")
    run(lab, "runbook.md", "restore")
    names = two.kubectl("get", "configmaps", "-o=name").split()
    assert names == ["configmap/kept", "configmap/kube-root-ca.crt"]
    join(lab.add("six"), two, control_plane=True)
    one.pybernetes("leave")  # the machine that created the cluster
    assert states(two) == {"five": "MustRejoin", "six": "Ready", "two": "Ready"}
    assert two.kubectl("get", "configmap/kept", "-o=name") == "configmap/kept\n"
