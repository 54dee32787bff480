"""The test that runs in a default Docker container and in gVisor, where pods get a tracer."""

import signal
from pathlib import Path

import pytest

from pybernetes.cluster.spec import load
from tests.support import debian_images
from tests.support.document_steps import steps
from tests.support.image_layers import Entry, archive, busybox, layer
from tests.support.local_cluster import PYBERNETES, LocalCluster, run
from tests.support.paths import ROOT

WAIT_S = 240
WORKLOADS = """
apiVersion: v1
kind: ConfigMap
metadata: {name: page}
data: {index.html: from a ConfigMap}
---
apiVersion: v1
kind: Secret
metadata: {name: password}
stringData: {text: from a Secret}
---
apiVersion: v1
kind: Service
metadata: {name: site}
spec: {selector: {app: site}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: site}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: site}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
  template:
    metadata: {labels: {app: site}}
    spec:
      terminationGracePeriodSeconds: 0
      volumes:
      - {name: page, configMap: {name: page}}
      - {name: password, secret: {secretName: password}}
      containers:
      - name: site
        image: traefik/whoami:v1.10
        imagePullPolicy: Never
        volumeMounts:
        - {name: page, mountPath: /www}
        - {name: data, mountPath: /data}
        - {name: password, mountPath: /password}
        readinessProbe: {httpGet: {port: 80}, periodSeconds: 1, timeoutSeconds: 30}
"""
DATABASE = """
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
      - name: db
        image: postgres
        imagePullPolicy: Never
        env: [{name: PGDATA, value: /data/pg}, {name: PGUSER, value: postgres}]
        volumeMounts: [{name: data, mountPath: /data}]
        readinessProbe:
          exec: {command: [pg_isready, -h, 127.0.0.1]}
          periodSeconds: 2
          timeoutSeconds: 30
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory):
    """The cluster of the README's quick start, which has run until before `down`."""
    image = tmp_path_factory.mktemp("image") / "whoami.tar"
    lower = layer(*map(Entry, ("files/gone", "files/kept", "www/gone")))
    marks = map(Entry, ("files/.wh.gone", "www/.wh..wh..opq"))
    users = Entry("etc/passwd", b"root:x:0:0::/:/bin/sh\napp:x:101:101::/:/bin/sh\n")
    upper = layer(*marks, users, Entry("www/index.html", b"from the image"))
    server = ["/bin/busybox", "httpd", "-f", "-h", "/www"]
    image.write_bytes(archive("traefik/whoami:v1.10", busybox(), lower, upper, Cmd=server))
    up, *middle, down = (x.command for x in steps((ROOT / "README.md").read_text(), "quick start"))
    try:
        script = "\n".join([up, f"pybernetes load {image}", *middle])
        output = run("bash", "-ec", f"{{ {script}; }} 2>&1", timeout_s=WAIT_S)
        assert "Not strict: pods have only partial isolation" in output
        assert "Warning" not in output
        assert output.endswith("from the image")
        yield LocalCluster.of(load(Path.home() / ".pybernetes"))
    finally:
        run(*down.split(), "--purge", timeout_s=WAIT_S)


def test_doctor_is_content(cluster: LocalCluster) -> None:
    report = run(PYBERNETES, "doctor", timeout_s=WAIT_S)
    assert "a pod can resolve a Service's name" in report
    assert "sudo" not in report


@pytest.fixture(scope="module")
def pyb(cluster, pyb_factory):
    """The namespace with WORKLOADS."""
    pyb = pyb_factory.existing(cluster.data_dir / "kubeconfig").in_namespace("default")
    pyb.apply(WORKLOADS)
    wait_for_pods(pyb, "site-0", "site-1")
    return pyb


def wait_for_pods(pyb, *names: str) -> None:
    pyb.settle(WAIT_S)
    for name in names:
        pyb.wait("pod", name, "Ready", timeout_s=WAIT_S)
    pyb.settle(WAIT_S)


def test_pods_have_their_volumes_users_names_and_ports(pyb) -> None:
    script = """
        busybox wget -qO- site.default.svc; echo
        cat /password/text; echo
        cat /var/run/secrets/kubernetes.io/serviceaccount/namespace; echo
        busybox chown app /data; busybox su app -c '/bin/id -u >/data/user'; cat /data/user
    """
    lines = pyb.exec("site-0", "/bin/sh", "-ec", f"PATH=/bin; {script}").splitlines()
    assert lines == ["from a ConfigMap", "from a Secret", "default", "101"]
    listing = pyb.kubectl("exec", "deployment/web", "--", "ls", "-A", "/files", "/www")
    assert listing.split() == ["/files:", "kept", "/www:", "index.html"]
    reasons = {each["reason"] for each in pyb.list("events")}
    assert reasons & {"NotIsolated", "FailedListen"} == {"NotIsolated"}


def test_postgresql_and_its_data_survive_restarts(cluster, pyb, tmp_path) -> None:
    def sql(host: str, query: str) -> str:
        return pyb.exec("db-0", "psql", "-h", host, "-Atc", query).strip()

    (image := tmp_path / "db.tar").write_bytes(debian_images.postgres())
    run(PYBERNETES, "load", image, timeout_s=WAIT_S)
    pyb.apply(DATABASE)
    wait_for_pods(pyb, "db-0")
    assert "ready to accept connections" in pyb.logs("db-0")
    sql("db", "create table notes as select 'kept' as text")
    started = sql("/var/run/postgresql", "select pg_postmaster_start_time()")
    cluster.kill("node-1", signal.SIGKILL)
    run(PYBERNETES, "up", timeout_s=WAIT_S)
    assert sql("127.0.0.1", "select pg_postmaster_start_time()") == started

    run(PYBERNETES, "down", timeout_s=WAIT_S)
    run(PYBERNETES, "up", timeout_s=WAIT_S)
    wait_for_pods(pyb, "site-0", "site-1", "db-0")
    assert "was shut down at" in pyb.logs("db-0")
    assert sql("db", "select text from notes") == "kept"


def test_a_pod_on_the_hosts_files_has_its_volume(pyb_factory) -> None:
    mounts = [{"name": "page", "mountPath": "/srv/no/such/directory"}]
    main = {"name": "main", "image": "none", "command": ["sleep", "900"], "volumeMounts": mounts}
    spec = {"containers": [main], "volumes": [{"name": "page", "configMap": {"name": "page"}}]}
    with pyb_factory(images="never") as cluster:
        pyb = cluster.namespace()
        pyb.apply(WORKLOADS.partition("---")[0])
        pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec})
        pyb.wait("pod", "a", "Ready", timeout_s=WAIT_S)
        assert pyb.exec("a", "cat", "/srv/no/such/directory/index.html") == "from a ConfigMap"
    assert not Path("/srv/no").exists()
