"""Three machines of a release are upgraded one at a time, and serve throughout."""

import pytest

from tests.support.machines.clusters import IMAGE, form_cluster, load_busybox

from .test_upgrade_from_release import EIGHTH, NINTH, SEVENTH

pytestmark = [pytest.mark.needs("busybox", "package-index"), pytest.mark.timeout(900)]


@pytest.mark.parametrize("transport", ["h2", "grpcio"])
@pytest.mark.parametrize("release", [SEVENTH, EIGHTH, NINTH])
def test_old_and_new_machines_work_together(lab, install, release, transport):
    machines = [lab.add(name) for name in ("one", "two", "three")]
    first = machines[0]
    current_bin = first.bin
    for machine in machines:
        machine.bin = install(release)
    lab.env["PYBERNETES_TRANSPORT"] = transport
    form_cluster(machines)
    del lab.env["PYBERNETES_TRANSPORT"]
    load_busybox(*machines)
    command = ("sh", "-c", "echo started; exec sleep 3600")
    first.kubectl("create", "deployment", "web", f"--image={IMAGE}", "--replicas=3", "--", *command)
    first.kubectl("rollout", "status", "deployment/web")

    def containers():
        pods = first.kubectl_json("get", "pods")["items"]
        return {pod["status"]["containerStatuses"][0]["containerID"] for pod in pods}

    for replicas, upgraded in enumerate(machines, start=4):
        before = containers()
        upgraded.bin = current_bin
        upgraded.pybernetes("up")
        assert upgraded.spec.transport == transport
        upgraded.kubectl("scale", "deployment/web", f"--replicas={replicas}")
        for machine in machines:
            machine.kubectl("rollout", "status", "deployment/web")
            name = f"{machine.name}-{replicas}"
            machine.kubectl("create", "configmap", name)
            assert upgraded.kubectl_json("get", "configmap", name)["metadata"]["name"] == name
            assert machine.kubectl("logs", "--selector=app=web") == "started\n" * replicas
        assert before < containers()
