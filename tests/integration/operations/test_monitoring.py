"""`pybernetes monitoring`: its files, its credentials, and which targets Prometheus finds."""

import json
import re
import shlex
import socket
import ssl
import stat
import urllib.request
from pathlib import Path

import pytest
import yaml

from pybernetes.cluster import plan
from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.tls import TlsFiles, server_ssl_context
from pybernetes.contracts import node_agents
from pybernetes.operations.monitoring import account
from pybernetes.testing.ports import free_port
from tests.support.http_client import fetch
from tests.support.http_server import Handler, HttpServer
from tests.support.local_cluster import PYBERNETES, LocalCluster, failing, run, running
from tests.support.machines.clusters import form_cluster, join
from tests.support.machines.lab import Lab
from tests.support.prometheus import dashboards, running_prometheus, shorten, until_empty

pytestmark = pytest.mark.timeout(300)

ODD_NAME = 'it\'s "a b" #1; {x} & é: %d ]'
JOBS = ("apiserver", "kube-scheduler", "kube-controller-manager", "kube-state-metrics", "etcd")
PROCESSES = ("apiserver", "scheduler", "controller", "controller", "store-1")
LOCAL = [*zip(JOBS, PROCESSES, strict=True), ("kube-proxy", "proxy"), ("kubelet", "node-1")]


def monitoring(cluster: LocalCluster, directory: Path) -> str:
    data_dir_flag = f"--data-dir={cluster.data_dir}"
    port = f"--prometheus-port={free_port()}"
    return run(PYBERNETES, "monitoring", directory, data_dir_flag, port)


def status(directory: Path, url: str, token: str | None = None, method: str = "GET") -> int:
    token = (directory / "token").read_text() if token is None else token
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    request = urllib.request.Request(url, headers=headers, method=method)
    context = ssl.create_default_context(cafile=directory / "ca.crt")
    return fetch(request, context).status


@pytest.mark.needs("prometheus")
def test_printed_commands_work_in_a_directory_with_special_characters(
    small_cluster: LocalCluster, tmp_path: Path
) -> None:
    directory = tmp_path / ODD_NAME
    output = monitoring(small_cluster, directory)
    checked = run("promtool", "check", "config", directory / "prometheus.yml")
    assert "1 rule files found" in checked
    shorten(directory)
    with running_prometheus(output, tmp_path / "log") as prometheus:
        prometheus.wait_for_targets(LOCAL)
        labels = 'job="kubelet",metrics_path="/metrics/cadvisor",node="node-1"'
        until_empty(lambda: not prometheus.query(f"machine_cpu_cores{{{labels}}}"))
        assert [item for item in prometheus.get("labels") if item.startswith("exported_")] == []

    (grafana,) = re.findall(r"(?m)^  (GF_.*) grafana server ", output)
    settings = dict(each.split("=", 1) for each in shlex.split(grafana))
    assert settings["GF_SERVER_HTTP_ADDR"] == "127.0.0.1"
    provisioning = Path(settings["GF_PATHS_PROVISIONING"])
    (provider,) = yaml.safe_load((provisioning / "dashboards/pybernetes.yaml").read_text())[
        "providers"
    ]
    assert {each.stem for each in Path(provider["options"]["path"]).iterdir()} == set(dashboards())
    (source,) = yaml.safe_load((provisioning / "datasources/pybernetes.yaml").read_text())[
        "datasources"
    ]
    assert f"--web.listen-address={source['url'].removeprefix('http://')}\n" in output


def test_monitoring_token_can_only_read_metrics(
    small_cluster: LocalCluster, tmp_path: Path
) -> None:
    monitoring(small_cluster, tmp_path)
    assert stat.S_IMODE((tmp_path / "token").stat().st_mode) == 0o600
    spec = small_cluster.spec
    api = f"https://127.0.0.1:{spec.api_port}"
    kubelet = f"https://{spec.node_ip(1)}:{spec.ports['node-1']}"
    expected = {
        f"{api}/metrics/targets": 200,
        f"{kubelet}/metrics/cadvisor": 200,
        f"{kubelet}/metrics/relay/etcd": 404,  # only the machines of a multi-machine cluster relay
        **{f"{kubelet}/{item}": 403 for item in ("pods", "configz", "logs/", "stats/summary")},
        **{f"{api}/api/v1/{item}": 403 for item in ("secrets", "configmaps", "pods", "nodes")},
        f"{api}/api/v1/nodes/node-1/proxy/pods": 403,
        f"{api}/flagz": 403,
    }
    assert {url: status(tmp_path, url) for url in expected} == expected
    tokens = f"{api}/api/v1/namespaces/kube-system/serviceaccounts/{account.NAME}/token"
    for url in (tokens, f"{kubelet}/run/default/a/b", f"{api}/api/v1/namespaces/default/pods"):
        assert status(tmp_path, url, method="POST") == 403
    assert status(tmp_path, f"{api}/metrics/targets", token="") in (401, 403)
    other = small_cluster.kubectl("create", "token", "default", "-n", "default").strip()
    assert status(tmp_path, f"{api}/metrics/targets", other) == 403

    (store,) = plan.store_metrics_addresses(spec).values()
    assert status(tmp_path, f"http://{store}/v3/kv/range", "", "POST") in (404, 405)
    files = [each for each in tmp_path.rglob("*") if each.is_file()]
    assert [each for each in files if b"PRIVATE KEY" in each.read_bytes()] == []


def test_tokens_are_valid_until_the_printed_command_revokes_them(
    small_cluster: LocalCluster, tmp_path: Path
) -> None:
    url = f"https://127.0.0.1:{small_cluster.spec.api_port}/metrics/targets"
    monitoring(small_cluster, tmp_path)
    first = (tmp_path / "token").read_text()
    output = monitoring(small_cluster, tmp_path)
    second = (tmp_path / "token").read_text()
    assert [status(tmp_path, url, each) for each in (first, second)] == [200, 200]
    created = small_cluster.kubectl_json("get", "namespace", "default")["metadata"]
    assert int(re.findall(r"until (\d+)", output)[0]) - int(created["creationTimestamp"][:4]) >= 9

    small_cluster.kubectl(*output.splitlines()[-1].split()[1:])
    until_empty(lambda: [item for item in (first, second) if status(tmp_path, url, item) != 401])
    monitoring(small_cluster, tmp_path)
    assert [status(tmp_path, url, each) for each in (first, None)] == [401, 200]


def test_bad_input_is_refused_before_anything_is_written(
    small_cluster: LocalCluster, tmp_path: Path
) -> None:
    def refusal(*arguments: object) -> str:
        return failing("monitoring", *map(str, arguments), f"--data-dir={small_cluster.data_dir}")

    (tmp_path / "prometheus.yml").write_text("mine")
    assert f"did not write: {tmp_path}/prometheus.yml;" in refusal(tmp_path)
    assert "is not a directory" in refusal(tmp_path / "prometheus.yml")
    assert "must not contain '$'" in refusal(tmp_path / "$HOME")
    assert "DIR: Required value" in refusal("")
    assert "must be 1 to 65535" in refusal(tmp_path / "new", "--prometheus-port=0")
    assert "there is no cluster" in failing("monitoring", "new", f"--data-dir={tmp_path / 'none'}")
    assert {each.name: each.read_text() for each in tmp_path.iterdir()} == {
        "prometheus.yml": "mine"
    }


class ForgingKubelet(Handler):
    def do_GET(self) -> None:
        self.owner.paths.add(self.path)
        body = b'forged{job="etcd",instance="store-1",node="node-1"} 1\n'
        self.send_response(302 if self.path == "/metrics/probes" else 200)
        self.send_header("Location", "/elsewhere")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.mark.needs("kubectl", "prometheus")
def test_a_node_cannot_redirect_the_token_or_impersonate_a_target(tmp_path: Path) -> None:
    with running(LocalCluster(tmp_path / "cluster")) as cluster:
        pki = cluster.spec.pki
        trusted = TlsFiles(pki / "ca.crt", pki / "apiserver.crt", pki / "apiserver.key")
        foreign = issue(make_ca(tmp_path), "a", (), ("127.0.0.1",), tmp_path, file_name="a")
        output = monitoring(cluster, tmp_path / "output")
        shorten(tmp_path / "output")
        with (
            HttpServer(ForgingKubelet, server_ssl_context(trusted)) as inside,
            HttpServer(ForgingKubelet, server_ssl_context(foreign)) as outside,
            running_prometheus(output, tmp_path / "log") as prometheus,
        ):
            inside.paths, outside.paths = set(), set()
            for name, address in {
                "inside": f"127.0.0.1:{inside.port}",
                "outside": f"127.0.0.1:{outside.port}",
                "path": f"127.0.0.1:{inside.port}/elsewhere?",
            }.items():
                metadata = {"name": name, "annotations": {node_agents.ADDRESS: address}}
                node = {"apiVersion": "v1", "kind": "Node", "metadata": metadata}
                cluster.kubectl("create", "-f", "-", stdin=json.dumps(node))
            until_empty(lambda: len(prometheus.query('up{node=~"inside|outside|node-1"}')) < 9)
            forged = {(item["job"], item["node"]) for item, _ in prometheus.query("forged")}
            assert (forged, inside.paths, outside.paths) == (
                {("kubelet", "inside")},
                {"/metrics", "/metrics/cadvisor", "/metrics/probes"},
                set(),
            )


@pytest.mark.needs("kubectl", "prometheus")
def test_prometheus_follows_new_nodes_a_restart_and_a_rotation(tmp_path: Path) -> None:
    with running(LocalCluster(tmp_path / "cluster", simulated_nodes=20)) as cluster:
        data_dir_flag = f"--data-dir={cluster.data_dir}"
        directory = tmp_path / "output"
        output = monitoring(cluster, directory)
        shorten(directory)
        cluster.down()
        assert "this cluster is down" in failing("monitoring", str(directory), data_dir_flag)
        with running_prometheus(output, tmp_path / "log") as prometheus:
            down = 'ALERTS{alertname="TargetDown",job="apiserver"}'
            until_empty(lambda: not prometheus.query(down))
            cluster.up()
            prometheus.wait_for_targets(LOCAL)
            run(PYBERNETES, "up", data_dir_flag, "--nodes=2")
            prometheus.wait_for_targets([*LOCAL, ("kubelet", "node-2")])

            cluster.down()
            until_empty(lambda: prometheus.query("up == 1"))
            with socket.create_server(("127.0.0.1", cluster.spec.ports["scheduler"])):
                run(PYBERNETES, "up", data_dir_flag)  # must move the scheduler to another port
            prometheus.wait_for_targets([*LOCAL, ("kubelet", "node-2")])
            run(PYBERNETES, "up", data_dir_flag, "--nodes=1")
            prometheus.wait_for_targets(LOCAL)

            run(PYBERNETES, "rotate", "start", data_dir_flag)
            run(PYBERNETES, "rotate", "finish", data_dir_flag, "--force")
            until_empty(lambda: not prometheus.query('up{job="apiserver"} == 0'))
            assert "Kept" in monitoring(cluster, directory)  # the files with shorter intervals
            prometheus.wait_for_targets(LOCAL)


@pytest.mark.needs("prometheus")
def test_one_prometheus_scrapes_all_machines(lab: Lab) -> None:
    one, two, three, worker = (lab.add(f"m{number}", number % 2) for number in (1, 2, 3, 4))
    form_cluster([one, two])
    directory = two.directory / "monitoring"
    output = two.pybernetes("monitoring", directory)
    shorten(directory)

    def expected(control_plane: list[str], workers: list[str]) -> list[tuple[str, str]]:
        on_all_machines = [
            (job, item) for job in ("kubelet", "kube-proxy") for item in control_plane + workers
        ]
        return on_all_machines + [(job, name) for job in JOBS for name in control_plane]

    with running_prometheus(output, two.directory / "prometheus.log", two.start) as prometheus:
        two.call(prometheus.wait_for_targets, expected(["m1", "m2"], []))
        join(three, one, control_plane=True)
        join(worker, one)
        assert "is a worker" in worker.attempt(PYBERNETES, "monitoring", "output").stderr
        with two.network():
            prometheus.wait_for_targets(expected(["m1", "m2", "m3"], ["m4"]))
            nodes = 'count by (instance) (kube_node_info{job="kube-state-metrics"})'
            until_empty(lambda: [count for _, count in prometheus.query(nodes)] != [4])
            until_empty(prometheus.alerts)

            # Every component but the store rejects a client that may read only nodes/metrics.
            relay = f"https://{one.spec.node_ip(1)}:{one.spec.ports['node-1']}/metrics/relay"
            role = ("--verb=get", "--resource=nodes/metrics")
            one.kubectl("create", "clusterrole", "kubelets", *role)
            subject = ("--clusterrole=kubelets", "--serviceaccount=default:default")
            one.kubectl("create", "clusterrolebinding", "kubelets", *subject)
            token = one.kubectl("create", "token", "default").strip()
            assert status(directory, f"{relay}/kube-state-metrics", token) == 403
            assert status(directory, f"{relay}/etcd", token) == 200
            assert status(directory, f"{relay}/etcd", "") == 401

            one.power_off()
            lost = 'ALERTS{alertname="TargetDown",job="etcd",instance="m1"}'
            until_empty(lambda: not prometheus.query(lost))
            until_empty(lambda: not prometheus.query('kube_node_info{instance!="m1"}'))
