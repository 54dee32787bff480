"""Restore and quorum recovery on several machines: fencing, rejoining and drills."""

import json
import shlex

import pytest

from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.errors import Forbidden
from pybernetes.operations.machines import client as calls
from pybernetes.rpc.machines import v1_pb2 as pb
from tests.support import shell_image
from tests.support.machines.clusters import (
    error_of,
    form_cluster,
    join,
    load_on_machines,
    new_token,
    states,
    wait_until_ready,
)
from tests.support.waiting import until

from .test_join_and_leave import call

pytestmark = [pytest.mark.invariant, pytest.mark.timeout(600)]


def output_of_failure(machine, command):
    result = machine.attempt("pybernetes", command)
    assert (result.returncode, "Traceback" in result.stderr) == (1, False), result
    return result.stdout + result.stderr


def wait_until_fenced(*machines):
    for machine in machines:
        run = machine.data_dir / "run"
        until(lambda m=machine, run=run: m.spec.fenced_by and not (run / "store-1.pid").exists())


def rejoin(machine):
    """Run the command that `up` prints."""
    machine.run(*shlex.split(error_of(machine, "up").strip().splitlines()[-1]))


def configmap_names(machine):
    configmaps = machine.kubectl_json("get", "configmaps")["items"]
    return {each["metadata"]["name"] for each in configmaps} - {"kube-root-ca.crt"}


def start_pod(control_plane, machine):
    load_on_machines(shell_image.archive(), machine)
    overrides = json.dumps({"spec": {"nodeName": machine.name}})
    run = ("run", machine.name, "--image=shell:1", f"--overrides={overrides}")
    control_plane.kubectl(*run, "--command", "--", "sleep", "900")
    control_plane.kubectl("wait", f"pod/{machine.name}", "--for=condition=Ready", "--timeout=90s")


def sleep_pids(machine):
    pids = set()
    for pid in machine.pids():
        try:
            if machine.path(f"/proc/{pid}/cmdline").read_bytes().endswith(b"sleep\x00900\x00"):
                pids.add(pid)
        except FileNotFoundError, ProcessLookupError:
            continue  # the process has just exited
    return pids


def back_up(machine):
    machine.pybernetes("backup", "backup.tar.gz")
    return machine.directory / "backup.tar.gz"


def ca_of(machine):
    return (machine.spec.pki / "ca.crt").read_text()


def test_restore_on_a_spare_machine_fences_the_old_one_until_it_rejoins(lab):
    old = lab.add("old")
    spare = lab.add("spare")
    form_cluster([old], [])
    start_pod(old, old)
    pod = sleep_pids(old)
    archive = back_up(old)
    old.kubectl("create", "configmap", "later")
    assert f"still respond: old ({old.address})" in error_of(spare, "restore", archive)
    spare.pybernetes("restore", archive, "--replace")
    wait_until_fenced(old)
    assert f"pybernetes join {spare.address} --control-plane" in output_of_failure(old, "status")
    rejoin(old)
    assert states(old) == {"old": "Ready", "spare": "Ready"}
    assert (configmap_names(old), sleep_pids(old), len(pod)) == (set(), pod, 1)
    assert len(list(old.data_dir.glob("replaced.*/store-1/member.json"))) == 1
    assert len(list(old.data_dir.glob("replaced.*/pki/ca.key"))) == 1


def test_a_machine_newer_than_the_backup_rejoins_after_a_ca_rotation(lab):
    a = lab.add("a")
    late = lab.add("late")
    worker = lab.add("worker")
    form_cluster([a], [])
    archive = back_up(a)
    variable = "PYBERNETES_CONTROLLER_NODE_MONITOR_GRACE_S"
    late.env[variable] = "50"
    join(late, a, control_plane=True)
    del late.env[variable]
    join(worker, a)
    token = new_token(a)
    a.pybernetes("rotate", "start")
    a.pybernetes("rotate", "finish", "--force")
    request = pb.JoinRequest(secret="s" * 32, token=token)
    assert call(worker, a, "Join", request) == "Unauthorized"
    a.pybernetes("down")
    a.pybernetes("restore", archive, "--replace")
    join(late, a, control_plane=True)
    join(worker, a)
    assert states(late) == dict.fromkeys(lab.machines, "Ready")
    assert variable not in late.spec.environment
    a.pybernetes("up", f"--backup-to={a.directory}/scheduled")
    a.pybernetes("down")
    a.pybernetes("restore", archive, "--copy")
    assert (a.spec.backup_to, a.spec.cluster_id == late.spec.cluster_id) == ("", False)


def test_an_old_quorum_behind_a_partition_is_reported_and_then_fenced(lab):
    a = lab.add("a")
    b = lab.add("b", 1)
    late = lab.add("late", 1)
    worker = lab.add("worker")
    form_cluster([a, b], [worker])
    start_pod(a, worker)
    pod = sleep_pids(worker)
    a.kubectl("label", "pod", "worker", "state=backed-up")
    archive = back_up(b)
    join(late, a, control_plane=True)
    a.kubectl("label", "pod", "worker", "state=later", "--overwrite")
    a.pybernetes("down")
    for other in (b, late):
        lab.cut(a, other)
    a.pybernetes("restore", archive)
    b.kubectl("create", "configmap", "in-the-old-cluster")
    assert "may still run the old cluster: b" in output_of_failure(a, "status")
    lab.heal()
    wait_until_fenced(b, late)
    until(lambda: worker.spec.epoch == a.spec.epoch)
    until(lambda: states(a)["b"], "MustRejoin")
    b.power_off()
    b.boot()
    rejoin(b)
    assert "needs a --token" in error_of(late, "join", a.address, "--control-plane")
    join(late, b, control_plane=True)
    wait_until_ready(a, *lab.machines.values())
    assert states(late) == dict.fromkeys(lab.machines, "Ready")
    assert (configmap_names(late), sleep_pids(worker)) == (set(), pod)
    assert b.kubectl_json("get", "pod", "worker")["metadata"]["labels"]["state"] == "backed-up"
    b.kubectl("delete", "pod", "worker", "--grace-period=1", "--timeout=90s")
    assert sleep_pids(worker) == set()


def test_recovery_from_one_survivor_keeps_pods_and_fences_old_members(lab):
    a = lab.add("a")
    b = lab.add("b")
    c = lab.add("c")
    form_cluster([a, b, c], [])
    start_pod(a, c)
    pod = sleep_pids(c)
    b.pybernetes("down")
    assert "quorum without this machine" in error_of(b, "recover", "--yes")
    c.kubectl("create", "configmap", "last")
    a.power_off()
    b.power_off()
    prompt = output_of_failure(c, "recover")
    assert f"dropped: a ({a.address}), b ({b.address})" in prompt
    assert "nothing has changed" in prompt
    c.pybernetes("recover", "--yes")
    assert (configmap_names(c), sleep_pids(c)) == ({"last"}, pod)
    assert states(c) == {"a": "MustRejoin unfenced", "b": "MustRejoin unfenced", "c": "Ready"}
    c.pybernetes("remove", "b")
    a.boot()
    assert f"pybernetes join {c.address} --control-plane" in error_of(a, "up")
    rejoin(a)
    b.boot()
    error_of(b, "up")
    until((b.data_dir / "removed").exists)
    assert (states(a), configmap_names(a)) == ({"a": "Ready", "c": "Ready"}, {"last"})


async def test_only_restore_replace_can_fence_a_running_cluster(lab):
    a = lab.add("a")
    worker = lab.add("worker")
    spare = lab.add("spare")
    form_cluster([a], [worker])
    a.kubectl("create", "configmap", "kept")
    load_on_machines(shell_image.archive(), a, worker)
    a.kubectl("create", "deployment", "app", "--image=shell:1", "--", "sleep", "900")
    a.kubectl("rollout", "status", "deployment/app")
    archive = back_up(a)
    spare.pybernetes("restore", archive, "--copy")
    assert (states(spare), configmap_names(spare)) == ({"spare": "Ready"}, {"kept"})
    assert spare.kubectl("get", "nodes", "-oname") == "node/spare\n"
    load_on_machines(shell_image.archive(), spare)
    until(lambda: sleep_pids(spare))
    assert ca_of(spare) != ca_of(a)

    pki = worker.spec.pki
    request = pb.FenceRequest(epoch=pb.Epoch(number=2**60))
    for tls in (pki / "ca.crt", TlsFiles(pki / "ca.crt", pki / "node-1.crt", pki / "node-1.key")):
        with worker.network():
            async with calls.connect(f"{a.address}:6445", tls) as client:
                with pytest.raises(Forbidden):
                    await client.call(client.stub.Fence, request, 0)
    assert states(a) == {"a": "Ready", "worker": "Ready"}

    spare.pybernetes("down", "--purge")
    spare.pybernetes("restore", archive, "--replace", "--machine-name=a")
    until((a.data_dir / "removed").exists)
    worker.pybernetes("join", spare.address)
    wait_until_ready(spare, worker)
    assert states(spare) == {"a": "Ready", "worker": "Ready"}
    assert spare.spec.first_subnet == a.spec.first_subnet


@pytest.mark.needs("etcd")
def test_migration_to_etcd_and_back_undoes_a_later_rotation_and_keeps_worker_pods(lab):
    a = lab.add("a")
    b = lab.add("b")
    worker = lab.add("worker")
    host = lab.add("host")
    url = f"http://{host.address}:2379"
    host.start("etcd", f"--listen-client-urls={url}", f"--advertise-client-urls={url}")
    form_cluster([a, b], [worker])
    start_pod(a, worker)
    pod = sleep_pids(worker)
    archive = back_up(a)
    old_ca = ca_of(a)

    def stop_control_plane():
        b.pybernetes("down")
        a.pybernetes("down")

    def assert_migrated(etcd_servers, stores):
        assert (b.spec.etcd_servers, b.spec.stores) == (etcd_servers, stores)
        until(lambda: worker.spec.epoch == a.spec.epoch)
        assert states(b) == dict.fromkeys(("a", "b", "worker"), "Ready")
        assert sleep_pids(worker) == pod

    a.pybernetes("rotate", "start")
    stop_control_plane()
    a.pybernetes("restore", archive, f"--etcd-servers={url}")
    join(b, a, control_plane=True)
    until(lambda: [ca_of(b), ca_of(worker)], [old_ca] * 2)
    assert_migrated(url, 0)
    # The node agent must accept a lower resourceVersion.
    b.kubectl("delete", "pod", "worker", "--grace-period=1", "--timeout=90s")

    assert "external etcd" in error_of(b, "rotate", "start", "--only=store-ca")
    assert "in use: ca, service-account-key." in b.pybernetes("rotate", "start")
    a.pybernetes("rotate", "finish")
    assert old_ca != ca_of(worker) == ca_of(a)
    assert a.kubectl("get", "--raw=/api/v1/nodes/worker/proxy/healthz") == "ok"
    start_pod(b, worker)
    pod = sleep_pids(worker)

    stop_control_plane()
    a.pybernetes("restore", back_up(a))
    b.pybernetes("join", a.address, "--control-plane")
    assert_migrated("", 1)
