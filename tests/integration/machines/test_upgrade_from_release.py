"""A cluster that a released version created is upgraded in place, and grows to three machines."""

import json
from contextlib import contextmanager

import pytest
import yaml

from pybernetes.operations.activity import REPORT
from tests.support.gvisor import AS_NOBODY
from tests.support.image_layers import archive as image_archive
from tests.support.image_layers import busybox, folder, layer
from tests.support.machines.clusters import (
    IMAGE,
    RUNTIME,
    busybox_archive,
    join,
    load_busybox,
    wait_until_ready,
)
from tests.support.machines.endpoints import Endpoint
from tests.support.paths import ROOT
from tests.support.rootless_user import rootless_user
from tests.support.sample_kinds import sample_kinds
from tests.support.unprivileged import IMITATED
from tests.support.volume_snapshots import claim, crds, snapshot
from tests.support.waiting import until

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("busybox", "package-index"),
    pytest.mark.timeout(900),
]

FIRST, SECOND = "8e5c40a", "a2a864b"
"""The commits of two earlier releases.

The first has no images, PVCs or CRDs; neither has multi-machine clusters.
"""
THIRD = "2d5bf10"
FOURTH = "5d10fb6"
FIFTH = "ea09d1b6"
SIXTH = "8cfc2080"
SEVENTH = "d19a662b"
EIGHTH = "946388f5d"
NINTH = "252dd8142"
"""Release 0.6.0, the last whose default cluster was not strict."""
SERVE = "mkdir -p /tmp/www; echo ok > /tmp/www/index.html; exec httpd -f -p 8000 -h /tmp/www"
OBJECTS = """
apiVersion: v1
kind: Secret
metadata: {name: password}
stringData: {value: swordfish}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {color: blue}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8000}]}
"""
CRD_AND_PVC = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""
WIDGET = "{apiVersion: example.com/v1, kind: Widget, metadata: {name: one}, spec: {size: 3}}"


def create(machine, text):
    machine.kubectl("create", "--validate=false", "-f", "-", stdin=text)


def deploy(machine, name, image, script, *, pvc=""):
    main = {"name": "main", "image": image, "command": ["sh", "-c", script]}
    spec = {"terminationGracePeriodSeconds": 0, "containers": [main]}
    if pvc:
        main["volumeMounts"] = [{"name": pvc, "mountPath": "/data"}]
        spec["volumes"] = [{"name": pvc, "persistentVolumeClaim": {"claimName": pvc}}]
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": spec}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}}
    deployment["spec"] = {"selector": {"matchLabels": labels}, "template": template}
    create(machine, yaml.safe_dump(deployment))
    machine.kubectl("rollout", "status", f"deployment/{name}")


def contents(machine, kinds):
    """Return each object's UID and the fields that an upgrade must preserve."""
    items = machine.kubectl_json("get", kinds)["items"]
    return {
        (each["kind"], each["metadata"]["name"]): (
            each["metadata"]["uid"],
            each.get("data"),
            {key: each.get("spec", {}).get(key) for key in ("clusterIP", "volumeName", "size")},
        )
        for each in items
        if each["metadata"]["name"] != "kube-root-ca.crt"
    }


def volume_data(machine):
    return machine.attempt("kubectl", "exec", "deployment/db", "--", "cat", "/data/file").stdout


def files_of(machine):
    paths = (each for each in machine.data_dir.rglob("*") if each.is_file())
    return {each: (each.stat().st_size, each.stat().st_mtime_ns) for each in paths}


@contextmanager
def without_virtualenv(old_bin):
    """Hide a release's virtualenv: a user who needs a newer Python deletes it before `up`."""
    virtualenv = old_bin.parent
    hidden = virtualenv.rename(virtualenv.with_name("hidden"))
    try:
        yield
    finally:
        hidden.rename(virtualenv)


def assert_is_refused(old_bin, machine):
    files = files_of(machine)
    data_dir_flag = f"--data-dir={machine.data_dir}"
    for command in (["up"], ["down"], ["down", "--purge"], ["status"]):
        refused = machine.attempt(old_bin / "pybernetes", *command, data_dir_flag)
        assert (refused.returncode, "has format 2" in refused.stderr) == (1, True), refused
    assert files_of(machine) == files


def test_an_old_cluster_grows_to_three_machines_and_survives_losing_one(lab, install):
    old_bin = install(SECOND)
    first = lab.add("one")
    second = lab.add("two")
    third = lab.add("three", subnet=1)
    data_dir_flag = f"--data-dir={first.data_dir}"
    current_bin = first.bin
    first.bin = old_bin
    first.pybernetes("up", data_dir_flag, RUNTIME, "--nodes=2")
    kinds = "deployments,services,secrets,configmaps,pvc,pv,crd,widgets"
    create(first, OBJECTS)
    deploy(first, "on-host", "not-loaded", "exec sleep 3600")
    load_busybox(first)
    create(first, CRD_AND_PVC)
    first.kubectl("wait", "crd/widgets.example.com", "--for=condition=Established")
    create(first, WIDGET)
    deploy(first, "web", IMAGE, SERVE)
    deploy(first, "db", IMAGE, "exec sleep 3600", pvc="data")
    first.kubectl("exec", "deployment/db", "--", "sh", "-c", "echo kept > /data/file")
    before = contents(first, kinds)

    first.bin = current_bin
    assert "pybernetes down" in first.attempt("pybernetes", "up", "--multi-machine").stderr
    first.pybernetes("down")
    result = first.attempt("pybernetes", "up", "--multi-machine")
    assert result.returncode == 0, result.stderr
    warnings = [x for x in REPORT.sub("", result.stderr).splitlines() if x.startswith("  ")]
    assert [(each.split("-")[:2], each.split()[-1]) for each in warnings] == [
        (["  default/on", "host"], "'not-loaded'")
    ]
    assert contents(first, kinds) == before
    until(lambda: volume_data(first), "kept\n")
    previous = ("kubectl", "logs", "deployment/db", "--previous")
    until(lambda: first.attempt(*previous).returncode, 0)  # the old supervisor removed nothing
    for machine in (second, third):
        join(machine, first, control_plane=True)
        load_busybox(machine)
    wait_until_ready(first, second, third)
    address = first.kubectl_json("get", "service/web")["spec"]["clusterIP"]
    until(lambda: Endpoint.of_machine(third).get(address), "ok\n")

    first.power_off()
    for machine in (second, third):
        until(lambda target=machine: target.attempt("kubectl", "get", "--raw=/readyz").stdout, "ok")
    until(lambda: second.attempt("kubectl", "get", "service/web").returncode, 0)
    assert contents(second, kinds) == contents(third, kinds) == before
    second.kubectl("cordon", "node-1", "node-2")
    deploy(third, "new", IMAGE, "exec sleep 3600")

    first.boot()
    assert_is_refused(old_bin, first)
    first.pybernetes("up")
    until(lambda: volume_data(first), "kept\n")
    machines = json.loads(first.pybernetes("status", "--json"))["machines"]
    assert sorted(each["name"] for each in machines) == ["node-1", "three", "two"]


def test_the_suggested_commands_convert_a_three_member_local_cluster(lab, install):
    old_bin = install(FIRST)
    first = lab.add("one")
    second = lab.add("two")
    first.pybernetes("up", f"--data-dir={first.data_dir}", RUNTIME, "--stores=3", bin=old_bin)
    create(first, OBJECTS)
    before = contents(first, "services,secrets")
    assert (
        "restore FILE.tar.gz --stores 1"
        in first.attempt("pybernetes", "up", "--multi-machine").stderr
    )
    for command in ("backup a.tar.gz", "down", "restore a.tar.gz --stores 1", "down"):
        first.pybernetes(*command.split())
    first.pybernetes("up", "--multi-machine")
    join(second, first, control_plane=True)
    assert contents(second, "services,secrets") == before
    first.power_off()
    first.boot()
    assert_is_refused(old_bin, first)


@pytest.mark.core
@pytest.mark.parametrize("release", [FIRST, SECOND, THIRD])
def test_up_replaces_the_services_of_a_running_release(lab, install, release):
    machine = lab.add("one")
    machine.pybernetes("up", f"--data-dir={machine.data_dir}", RUNTIME, bin=install(release))
    create(machine, OBJECTS)
    deploy(machine, "web", "not-loaded", "exec python3 -m http.server 8000")
    address = machine.kubectl_json("get", "service/web")["spec"]["clusterIP"]
    container = "-o=jsonpath={.items[*].status.containerStatuses[*].containerID}"
    before = machine.kubectl("get", "pods", container)
    assert "The package has changed" in machine.pybernetes("up")
    until(lambda: "Directory listing" in Endpoint.of_machine(machine).get(address))
    assert machine.kubectl("get", "pods", container) == before
    machine.pybernetes("down")
    until(machine.pids, set())


def test_rollbacks_node_sizes_and_snapshots_survive_an_upgrade_and_a_restore(lab, install):
    def field(machine, name, path):
        return machine.kubectl("get", name, f"-o=jsonpath={{{path}}}")

    def rollbacks(machine):
        state = field(
            machine, "deploy/web", r".metadata.annotations.pybernetes\.io/auto-rollback-state"
        )
        return json.loads(state or "{}")

    def stored(machine):
        kinds = "deployments,services,secrets,pvc,pv,crd,volumesnapshots,volumesnapshotcontents"
        last = rollbacks(machine)["last"]
        size = field(machine, "nodes", ".items[*].status.capacity.cpu")
        return contents(machine, kinds), last["revision"], last["failure"], size

    one = lab.add("one")
    two = lab.add("two")
    current_bin = one.bin
    one.bin = install(FOURTH)
    one.pybernetes("up", RUNTIME, "--node-cpu=1500m")
    load_busybox(one)
    create(one, f"{OBJECTS}---{CRD_AND_PVC}---\n{yaml.safe_dump_all(crds())}")
    deploy(one, "web", IMAGE, SERVE)
    one.kubectl("annotate", "deploy/web", "pybernetes.io/auto-rollback=true")
    until(lambda: "good" in rollbacks(one))
    crash = {"spec": {"containers": [{"name": "main", "command": ["sh", "-c", "exit 1"]}]}}
    one.kubectl("patch", "deploy/web", "-p", json.dumps({"spec": {"template": crash}}))
    deploy(one, "db", IMAGE, "exec sleep 3600", pvc="data")
    one.kubectl("exec", "deploy/db", "--", "sh", "-c", "echo kept > /data/file")
    create(one, json.dumps(snapshot("monday")))
    until(lambda: field(one, "volumesnapshot/monday", ".status.readyToUse"), "true")
    until(lambda: "last" in rollbacks(one))
    until(lambda: len(one.kubectl_json("get", "pods")["items"]), 2)
    ids = ".items[*].status.containerStatuses[*].containerID"
    before = stored(one)
    containers = field(one, "pods", ids)
    assert before[-1] == "1500m"
    archive = one.data_dir.parent / "old.tar.gz"
    one.pybernetes("backup", archive)

    one.bin = current_bin
    assert "The package has changed" in one.pybernetes("up")
    assert (stored(one), field(one, "pods", ids)) == (before, containers)
    address = field(one, "service/web", ".spec.clusterIP")
    until(lambda: Endpoint.of_machine(one).get(address), "ok\n")
    create(one, json.dumps(claim("copy", restore="monday")))
    deploy(one, "reader", IMAGE, "exec sleep 3600", pvc="copy")
    assert one.kubectl("exec", "deploy/reader", "--", "cat", "/data/file") == "kept\n"
    one.pybernetes("down")
    until(one.pids, set())

    two.pybernetes("restore", archive)
    assert stored(two) == before


@pytest.mark.parametrize("is_root", [True, False], ids=["root", "rootless"])
@pytest.mark.parametrize(
    "release", [FIFTH, SIXTH, SEVENTH, EIGHTH, pytest.param(NINTH, marks=pytest.mark.core)]
)
def test_a_running_cluster_keeps_its_pods_volumes_and_images(lab, install, release, is_root):
    machine = lab.add("one")
    old_bin = install(release)
    kinds = "deployments,services,secrets,pvc,pv,crd"
    ids = "-o=jsonpath={..containerID}"
    with rootless_user() as user:
        # The lab covers parts of /proc, which forbids a user to mount another.
        prefix = () if is_root else ("unshare", "--mount-proc", *user.prefix)
        machine.kubeconfig = machine.kubeconfig if is_root else user.home / "data/kubeconfig"

        def run(*arguments, bin=machine.bin):
            return machine.run(*prefix, bin / "pybernetes", *arguments)

        def assert_is_whole(client):
            until(lambda: volume_data(machine), "kept\n")
            assert contents(machine, kinds) == before
            script = "until wget -qO- web; do sleep 1; done"
            machine.kubectl(
                "run", client, f"--image={IMAGE}", "--restart=Never", "--", "sh", "-c", script
            )
            until(lambda: machine.attempt("kubectl", "logs", client, "--tail=1").stdout, "ok\n")

        run("up", "--full", bin=old_bin)
        (image := user.home / "busybox.tar").write_bytes(busybox_archive())
        run("load", image, bin=old_bin)
        create(machine, f"{OBJECTS}---{CRD_AND_PVC}")
        deploy(machine, "web", IMAGE, SERVE)
        deploy(machine, "db", IMAGE, "exec sleep 3600", pvc="data")
        machine.kubectl("exec", "deploy/db", "--", "sh", "-c", "echo kept > /data/file")
        before, containers = contents(machine, kinds), machine.kubectl("get", "pods", ids)
        run("backup", archive := user.home / "old.tar.gz", bin=old_bin)
        if release != FIFTH:
            run("save", saved := user.home / "saved.tar", bin=old_bin)

        assert "The package has changed" in run("up")
        assert machine.kubectl("get", "pods", ids) == containers
        assert_is_whole("upgraded")
        run("down")
        run("up")
        assert_is_whole("rebooted")
        run("down", "--purge")
        run("restore", archive)
        assert contents(machine, kinds) == before
        run("down", "--purge")
        if release != FIFTH:
            run("up", "--from", saved)
            assert_is_whole("copied")
            run("down", "--purge")


@pytest.mark.parametrize("mode", ["root", "user", "traced"])
@pytest.mark.parametrize("release", [SIXTH, SEVENTH, EIGHTH, NINTH])
def test_a_container_of_a_release_is_adopted_entered_and_stopped(lab, install, release, mode):
    machine = lab.add("one")
    script = "echo mine >/tmp/file; trap 'exit 7' TERM; echo started; sleep 3600 & wait"
    with rootless_user() as user:
        prefix = {
            "root": (),
            "user": ("unshare", "--mount-proc", *user.prefix),
            "traced": (*IMITATED, *AS_NOBODY, *user.prefix[user.prefix.index("env") :]),
        }[mode]
        machine.kubeconfig = user.home / "data/kubeconfig" if prefix else machine.kubeconfig
        (image := user.home / "busybox.tar").write_bytes(busybox_archive())
        for command in (("up", "--images=always"), ("load", image)):
            machine.run(*prefix, install(release) / "pybernetes", *command)
        machine.kubectl(
            "run", "old", f"--image={IMAGE}", "--restart=Never", "--", "sh", "-c", script
        )
        until(lambda: machine.attempt("kubectl", "logs", "old").stdout, "started\n")
        look = ("exec", "old", "--", "sh", "-c", "cat /tmp/file; id -u; hostname; ls /")
        before = machine.kubectl(*look)

        with without_virtualenv(install(release)):
            output = machine.run(*prefix, machine.bin / "pybernetes", "up")
            assert "The package has changed" in output
            assert (machine.kubectl(*look), before.split()[:2]) == (before, ["mine", "0"])
            machine.kubectl("patch", "pod/old", "-p", '{"spec": {"activeDeadlineSeconds": 1}}')
            machine.kubectl("wait", "pod/old", "--for=jsonpath={..terminated.exitCode}=7")
            machine.run(*prefix, machine.bin / "pybernetes", "down", "--purge")


def test_a_traced_releases_volume_and_image_still_belong_to_their_pod(lab, install):
    machine = lab.add("one")
    old = install(SIXTH) / "pybernetes"
    script = "umask 77; busybox mkdir -p /data/d; echo x >>/data/d/f; echo >/own/f; cat /data/d/f"
    main = {"name": "main", "image": IMAGE, "command": ["sleep", "3600"]}
    pod = {
        "containers": [{**main, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "old"}}],
        "securityContext": {"runAsUser": 999, "fsGroup": 2000},
        "terminationGracePeriodSeconds": 0,
    }
    pvc = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    with rootless_user() as user:
        prefix = (*IMITATED, *AS_NOBODY, *user.prefix[user.prefix.index("env") :])
        machine.kubeconfig, saved = user.home / "data/kubeconfig", user.home / "saved.tar"
        layers = busybox(), layer(folder("own", 0o700, 999))
        (image := user.home / "image.tar").write_bytes(
            image_archive(IMAGE, *layers, Env=["PATH=/bin"])
        )

        def lines():
            until(
                lambda: machine.attempt("kubectl", "exec", "old", "--", "sh", "-c", ":").returncode,
                0,
            )
            return machine.kubectl("exec", "old", "--", "sh", "-ec", script).strip()

        for command in (("up", "--images=always"), ("load", image)):
            machine.run(*prefix, old, *command)
        for kind, spec in (("PersistentVolumeClaim", pvc), ("Pod", pod)):
            tree = {"apiVersion": "v1", "kind": kind, "metadata": {"name": "old"}, "spec": spec}
            create(machine, json.dumps(tree))
        assert lines() == "x"
        machine.run(*prefix, old, "save", saved)
        new = (*prefix, machine.bin / "pybernetes")
        assert "The package has changed" in machine.run(*new, "up")
        assert lines() == "x\nx"
        machine.run(*new, "down")
        for flags, expected in (((), "x\nx\nx"), (("--from", saved), "x\nx")):
            machine.run(*new, "up", *flags)
            assert lines() == expected
            machine.run(*new, "down", "--purge")


@pytest.mark.parametrize("release", [SIXTH, EIGHTH, NINTH])
def test_an_upgrade_changes_no_stored_object_of_any_kind(lab, install, release):
    def versions():
        """Return every resourceVersion, once the controllers and the scheduler have caught up."""
        deploy(machine, "probe", IMAGE, "")
        machine.kubectl("delete", "deployment/probe", "--cascade=foreground")
        names = ",".join({each.plural for each in kinds})
        return {
            (each["kind"], meta.get("namespace"), meta["name"]): meta["resourceVersion"]
            for each in machine.kubectl_json("get", names, "-A")["items"]
            for meta in [each["metadata"]]
        }

    # These change by themselves, or need a server. A restart deletes Endpoints without a Service.
    others = ("events", "leases", "nodes", "apiservices", "endpoints")
    machine, samples = lab.add("one"), sample_kinds(ROOT / "tests/conformance/kinds.yaml")
    kinds = [each for each in samples if each.plural not in others]
    machine.pybernetes("up", "--runtime=fake", bin=install(release))
    namespaces = [f"n{number}" for number in range(len(kinds))]
    objects = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": n}} for n in namespaces
    ]
    create(machine, yaml.safe_dump_all(objects))
    for namespace, kind in zip(namespaces, kinds, strict=True):
        text = json.dumps(kind.make(1, namespace)).replace("*/1 * * * *", "0 0 29 2 *")
        machine.kubectl("create", "--raw", kind.collection(namespace), "-f", "-", stdin=text)
    before = versions()
    assert "The package has changed" in machine.pybernetes("up")
    after = versions()  # a release may add built-in roles
    if release != NINTH:
        del before["ClusterRole", None, "system:aggregated-metrics-reader"]  # it has been renamed
    assert {key: after.get(key) for key in before} == before


def test_the_loaded_images_of_a_release_survive_a_reboot_and_a_prune(lab, install):
    machine = lab.add("one")
    old_bin = install(FOURTH)
    machine.pybernetes("up", RUNTIME, "--images=always", bin=old_bin)
    (path := machine.directory / "busybox.tar").write_bytes(busybox_archive())
    machine.pybernetes("load", path, bin=old_bin)
    machine.pybernetes("down", bin=old_bin)
    (machine.data_dir / "images" / "boot").write_text("an earlier one")
    assert machine.pybernetes("images", "prune") == "Freed 0.0 MB\n"
    machine.pybernetes("up")
    deploy(machine, "web", IMAGE, SERVE)
    assert "once no container uses it" in machine.pybernetes("images", "remove", IMAGE)
    machine.kubectl("delete", "deployment/web")
    until(lambda: list(machine.data_dir.glob("images/layers/*")), [])
