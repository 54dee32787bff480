"""`pybernetes why` on one real cluster: first healthy, then with every fault planted."""

import asyncio
import base64
import io
import json
import shlex
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import redirect_stderr, redirect_stdout, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest
import yaml

from pybernetes.cli import main
from pybernetes.cli.why.report import addresses_of
from pybernetes.client import connect
from pybernetes.client.connection import open_connection
from pybernetes.component.rpc import channel as rpc_channel
from pybernetes.contracts.forgiven import CONNECTIONS_FAILED
from pybernetes.diagnosis import evidence
from pybernetes.diagnosis.core.snapshot import Snapshot
from pybernetes.operations.faults import service_faults
from pybernetes.services.proxy.routes.certificates import self_signed
from pybernetes.testbed import accounts
from pybernetes.transport.limits import Limits
from tests.support import custom_resources, shop
from tests.support.local_cluster import PYBERNETES, LocalCluster, run, running
from tests.support.own_network import own_network
from tests.support.paths import ROOT
from tests.support.planted_faults import FAULTS, deploy_storefront, planted
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("root", "ip", "nft", "kubectl"), pytest.mark.timeout(400)]

EXAMPLES = ROOT / "examples"
WAIT_S = 120
POLL_S = 0.5
CAUSES = {
    "crash-loop": ("CrashLoopBackOff", "checkout"),
    "oom-kill": ("OOMKilled", "32Mi"),
    "image-pull": ("ImagePullBackOff", "shop/search:2.4.1"),
    "failing-probe": ("ReadinessProbeFailed", "503"),
    "unschedulable": ("Unschedulable", "Insufficient cpu"),
    "missing-configmap": ("ConfigMapNotFound", "mail-templates"),
    "missing-secret": ("SecretNotFound", "payment-gateway"),
    "unbound-pvc": ("StorageClassNotFound", "fast-ssd"),
    "quota": ("QuotaExceeded", "team-budget"),
    "webhook-denial": ("WebhookDenied", "cost-center"),
    "selector": ("SelectorMatchesNothing", "app=catalogue"),
    "target-port": ("WrongTargetPort", "9090"),
    "network-policy": ("NetworkPolicyDenies", "sessions-ingress"),
    "finalizer": ("StuckFinalizer", "example.com/deregister"),
    "hpa": ("MissingResourceRequest", "no cpu request"),
}
"""The reason of each fault's finding, and a fact that it must name."""


def command(*arguments: str) -> tuple[int, str]:
    """Run the command in process, to avoid the import time of a subprocess."""
    with redirect_stdout(io.StringIO()) as output, redirect_stderr(output):
        return main.main(["why", *arguments]), output.getvalue()


def why(*arguments: str) -> str:
    code, output = command(*arguments)
    assert code == 0, output
    return output


def report(*arguments: str) -> dict:
    return json.loads(why("--json", *arguments))


def error(*arguments: str) -> str:
    code, output = command(*arguments)
    assert code == 1, output
    return output


def findings_about(diagnosis: dict, name: str) -> list[dict]:
    fault = FAULTS[name]
    return [
        each
        for each in diagnosis["findings"]
        if any((item["kind"], item["name"]) == fault[:2] for item in each["chain"])
    ]


def causes(diagnosis: dict) -> dict[str, list[str]]:
    """Return the faults' reasons, without the event that one test's own connection causes."""
    return {
        name: [
            item["reason"]
            for item in findings_about(diagnosis, name)
            if item["reason"] != CONNECTIONS_FAILED
        ]
        for name in FAULTS
    }


def pod_of(cluster: LocalCluster, app: str) -> str:
    pods = cluster.kubectl_json("-n", "shop", "get", "pods", "-l", f"app={app}")["items"]
    return pods[0]["metadata"]["name"]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("why") / "cluster"
    with own_network(), pytest.MonkeyPatch.context() as patch:
        run("ip", "link", "set", "lo", "up")
        patch.setenv("PYBERNETES_DATA_DIR", str(directory))
        patch.setattr(evidence, "TIMEOUT_S", WAIT_S)
        limits = Limits(connect_timeout_s=WAIT_S, handshake_timeout_s=WAIT_S, keepalive_s=None)
        patch.setattr(rpc_channel, "CLIENT_LIMITS", limits)
        with running(LocalCluster(directory)) as local_cluster:
            yield local_cluster


@pytest.fixture(scope="module")
def rollout(cluster) -> list[dict]:
    """Deploy and update the healthy application; return the reports taken meanwhile."""
    reports = []
    with ThreadPoolExecutor() as threads:
        deploying = threads.submit(deploy_storefront, cluster)
        while not wait([deploying], timeout=POLL_S).done:
            reports.append(report())
        deploying.result()
    return reports


@pytest.mark.usefixtures("rollout")
class TestHealthy:
    def test_healthy_rollout_produces_no_findings(self, rollout):
        assert [each for each in rollout if each["findings"] or each["unchecked"]] == []
        text = run(PYBERNETES, "why")
        assert text.startswith("No findings for the cluster.\nChecked: cronjobs, customresourcedef")
        assert "This does not cover other resources" in text

    def test_an_object_without_findings_lists_what_was_checked(self, cluster):
        behind = ["deployments.apps", "events", "pods", "replicasets.apps"]
        assert report("deploy/storefront", "-n", "shop")["checked"] == behind

    @pytest.mark.parametrize(
        ("arguments", "subject"),
        [
            ("-n shop", "namespace shop"),
            ("ing/storefront -n shop", "Ingress shop/storefront"),
            ("service -n shop storefront", "Service shop/storefront"),
            ("-n shop deployments.apps storefront", "Deployment shop/storefront"),
            ("cm/kube-root-ca.crt", "ConfigMap default/kube-root-ca.crt"),
            ("node/node-1", "Node node-1"),
            ("kube-root-ca.crt", "ConfigMap default/kube-root-ca.crt"),
            ("standard", "StorageClass standard"),
            (
                "storefront -n shop",
                ", ".join(
                    f"{x} shop/storefront"
                    for x in ("Deployment", "Endpoints", "Ingress", "Service")
                ),
            ),
        ],
    )
    def test_objects_are_addressed_as_in_kubectl(self, cluster, arguments, subject):
        assert why(*arguments.split()).startswith(f"No findings for {subject}.\nChecked: ")

    def test_the_guestbook_has_no_findings(self, cluster):
        output = run(sys.executable, EXAMPLES / "demo.py", cluster.kubeconfig)
        assert "Skipped: this cluster was created with one store member" in output
        assert report()["findings"] == []
        cluster.kubectl("delete", "--wait=false", "-f", str(EXAMPLES / "guestbook.yaml"))

    @pytest.mark.parametrize(
        ("arguments", "message"),
        [
            ("gadget/a", 'the server doesn\'t have a resource type "gadget"'),
            ("deploy/a", 'deployments.apps "a" not found in namespace default'),
            ("a -n shop", '"a" not found in namespace shop or at cluster scope'),
            ("/a", "expected KIND/NAME"),
            ("po/a -n shop", 'pods "a" not found in namespace shop'),
            ("-n absent", 'namespaces "absent" not found'),
            ("-n a/b", 'may not contain "/"'),
            ("deploy/a b", "expected KIND/NAME"),
            ("deploy/", "expected KIND/NAME"),
            ("'deploy/\x1b[2J'", '"\\x1b[2J" not found'),
            ("--node node-1", "--node needs a pod"),
            ("svc/a --to svc/b", "--to needs a pod"),
            ("a --to svc/b --json", "--json cannot be used with --to"),
            ("a --port 80", "need --to"),
            ("--kubeconfig /absent", "/absent: No such file"),
            ("--name other", "there is no cluster in"),
        ],
    )
    def test_invalid_input_error_includes_the_cause(self, cluster, arguments, message):
        assert message in error(*shlex.split(arguments))


@pytest.fixture(scope="module")
def broken(cluster):
    """The cluster, once every fault is older than its rule's grace period."""
    with planted(cluster):
        deadline = time.monotonic() + WAIT_S
        while not all(causes(report()).values()) and time.monotonic() < deadline:
            time.sleep(POLL_S)
        yield cluster


def user(cluster, name: str, *binding: str, has_certificate: bool = True) -> str:
    """Return the --kubeconfig flag of a ServiceAccount in `shop` with one role binding."""
    cluster.kubectl("-n", "shop", "create", "serviceaccount", name)
    if binding:
        kind, role = binding
        flags = (f"--clusterrole={role}", f"--serviceaccount=shop:{name}")
        cluster.kubectl("-n", "shop", "create", kind, name, *flags)

    async def write() -> Path:
        ca_dir = cluster.spec.pki if has_certificate else None
        async with connect(cluster.kubeconfig) as client:
            directory = cluster.data_dir.parent
            return await accounts.of_service_account(
                cluster.kubeconfig, directory, ca_dir, client, name, "shop"
            )

    return f"--kubeconfig={asyncio.run(write())}"


class TestBroken:
    def test_each_fault_is_one_finding_and_errors_come_first(self, broken):
        diagnosis = report()
        assert causes(diagnosis) == {name: [reason] for name, (reason, _) in CAUSES.items()}
        assert (len(diagnosis["findings"]), diagnosis["unchecked"]) == (len(FAULTS), [])
        severities = [each["severity"] for each in diagnosis["findings"]]
        assert severities == sorted(severities)
        text = why()
        assert [fact for _, fact in CAUSES.values() if fact not in text] == []

    @pytest.mark.parametrize("name", FAULTS)
    def test_diagnosing_the_affected_object_reports_the_root_cause(self, broken, name):
        fault = FAULTS[name]
        reason, fact = CAUSES[name]
        arguments = (f"{fault.kind}/{fault.name}", "-n", fault.namespace)
        (finding,) = report(*arguments)["findings"]
        assert finding["reason"] == reason
        assert finding["next"]
        assert fact in why(*arguments)

    @pytest.mark.parametrize("name", ["selector", "hpa"])
    def test_a_bare_name_finds_the_faulty_one_of_several_kinds(self, broken, name):
        kind, name, *_ = FAULTS[name]
        bare = report(name, "-n", "shop")
        typed = report(kind, name, "-n", "shop")
        assert (bare["findings"], bare["unchecked"]) == (typed["findings"], [])

    def test_a_bare_name_needs_only_get_on_one_kind(self, broken):
        broken.kubectl("create", "clusterrole", "getter", "--verb=get", "--resource=deployments")
        flag = user(broken, "getter", "rolebinding", "getter")
        assert "StuckFinalizer" in why(flag, "legacy-cart")
        assert error(flag, "absent").endswith(" kinds (forbidden)\n")

    def test_a_crash_loop_finding_includes_the_log(self, broken):
        (finding,) = findings_about(report(), "crash-loop")
        assert sorted(finding["log"]) == sorted(shop.CRASH_LOG)

    def test_the_proxys_failed_connections_confirm_a_wrong_port(self, broken):
        service = broken.kubectl_json("-n", "shop", "get", "service/reviews")
        address = (service["spec"]["clusterIP"], 80)
        with suppress(ConnectionError), socket.create_connection(address, WAIT_S) as client:
            assert client.recv(1) == b""
        broken.settle("proxy")
        finding, event = report("svc/reviews", "-n", "shop")["findings"]
        assert event["reason"] == CONNECTIONS_FAILED
        assert "The proxy's last connection to each of the pods failed." in finding["evidence"]

    def test_the_proxy_sends_only_the_routes_of_one_namespace(self, broken):
        async def services(namespace: str) -> list[str]:
            async with open_connection(broken.kubeconfig) as connection:
                snapshot = Snapshot()
                addresses = addresses_of(broken.spec)
                await evidence.read_reports(snapshot, connection.access, addresses, namespace)
                return list(snapshot.listeners)

        assert {each.partition("/")[0] for each in asyncio.run(services("shop"))} == {"shop"}
        assert asyncio.run(services("sho")) == []

    def test_findings_are_filtered_by_namespace(self, broken):
        assert [item["reason"] for item in report("-n", shop.ANALYTICS)["findings"]] == [
            CAUSES["quota"][0]
        ]

    def test_a_pod_report_starts_with_the_scheduler_explanation(self, broken):
        pod = pod_of(broken, "forecast")
        text = why(pod, "-n", "shop")
        assert text == why(f"pod/{pod}", "-n", "shop")
        assert text.startswith(f"shop/{pod} is unschedulable because of NodeResourcesFit")
        assert "\n\nERROR Unschedulable: " in text
        assert report(pod, "-n", "shop")["scheduler"]["refusals"][0]["nodes"] == ["node-1"]
        assert why(pod, "-n", "shop", "--node", "node-1") == (
            f"node-1 could not run shop/{pod}: Insufficient cpu (NodeResourcesFit)\n"
        )

    def test_a_namespace_scoped_user_sees_nothing_of_other_namespaces(self, broken):
        flag = user(broken, "developer", "rolebinding", "view")
        diagnosis = report(flag)
        assert [name for name, reasons in causes(diagnosis).items() if not reasons] == ["quota"]
        assert shop.ANALYTICS not in json.dumps(diagnosis)
        unchecked = {each["what"]: each["reason"] for each in diagnosis["unchecked"]}
        assert unchecked["pods"] == "only read in namespace shop"
        assert [unchecked[each] for each in ("nodes", "controller", "proxy")] == ["forbidden"] * 3
        pod = pod_of(broken, "forecast")
        text = why(flag, pod)
        assert "node-1" not in text
        assert "scheduler (forbidden)" in text
        assert "cannot list resource" in error(flag, pod, "--node", "node-1")
        assert "is forbidden" in error(flag, "-n", shop.ANALYTICS)
        for name in ("reports", "absent"):
            assert "is forbidden" in error(flag, "-n", shop.ANALYTICS, "deploy", name)

    def test_logs_are_omitted_without_the_pods_log_permission(self, broken):
        broken.kubectl("create", "clusterrole", "pods", "--verb=get,list", "--resource=pods")
        flag = user(broken, "operator", "clusterrolebinding", "pods")
        pod = pod_of(broken, "checkout")
        for text in (why(flag), why(flag, "--json"), why(flag, pod)):
            assert "CrashLoopBackOff" in text
            assert "pods/log" in text
            assert "DATABASE_URL" not in text

    def test_a_user_without_permissions_gets_an_error_not_an_empty_report(self, broken):
        assert "is forbidden" in error(user(broken, "nobody"))

    def test_command_works_with_only_a_token_and_no_local_cluster(self, broken, tmp_path):
        flag = user(broken, "robot", "clusterrolebinding", "cluster-admin", has_certificate=False)
        found = report(flag)
        assert causes(found) == causes(report())
        assert findings_about(found, "crash-loop")[0]["log"]
        assert {item["reason"] for item in found["unchecked"]} == {
            "needs a client certificate, not a token"
        }
        hidden = 'mount -t tmpfs none "$PYBERNETES_DATA_DIR" && exec "$@"'
        without_data_dir = ("unshare", "--mount", "sh", "-c", hidden, "-", PYBERNETES, "why", flag)
        assert "controller, proxy (only available on a control-plane" in run(*without_data_dir)
        verdict = run(*without_data_dir, pod_of(broken, "reviews"), "--to=svc/sessions")
        assert "denied: isolated by NetworkPolicy shop/sessions-ingress" in verdict

    def test_unsupported_or_invalid_kubeconfigs_are_rejected(self, broken, tmp_path):
        tree = yaml.safe_load(broken.kubeconfig.read_text())
        path = tmp_path / "kubeconfig"
        admin = tree["users"][0]["user"]
        for entry, message in (
            (admin | {"as": "eve"}, "user.as: not supported"),
            ({"token": "wrong"}, "authentication failed"),
        ):
            tree["users"][0]["user"] = entry
            path.write_text(yaml.safe_dump(tree))
            assert message in error(f"--kubeconfig={path}")
        assert 'contexts: Not found: "other"' in error(f"--kubeconfig={path}", "--context=other")

    def test_an_unresponsive_component_is_listed_as_unchecked(self, broken, monkeypatch):
        monkeypatch.setattr(evidence, "TIMEOUT_S", 0.5)
        service_faults.pause(broken.spec, "proxy")
        try:
            diagnosis = report("-n", shop.ANALYTICS)
        finally:
            service_faults.resume(broken.spec, "proxy")
        assert "proxy" in [each["what"] for each in diagnosis["unchecked"]]
        assert findings_about(diagnosis, "quota")

    def test_the_command_retries_during_an_api_server_restart(self, broken):
        before = causes(report())
        broken.kill("apiserver")
        assert causes(report()) == before


def reasons(*arguments: str) -> list[str]:
    return sorted(each["reason"] for each in report("-n", "edge", *arguments)["findings"])


@pytest.fixture(scope="module")
def kubectl_edge(cluster):
    cluster.kubectl("create", "namespace", "edge")
    kubectl = partial(cluster.kubectl, "-n", "edge")
    kubectl("create", "service", "clusterip", "web", "--tcp=80:8080")
    kubectl("create", "deployment", "web", "--image=none", "--replicas=0")
    return kubectl


class TestEdge:
    def test_an_ingress_is_reported_until_it_is_repaired(self, kubectl_edge):
        annotation = "nginx.ingress.kubernetes.io/auth-tls-secret"
        rule = "--rule=edge.localhost/*=web:80,tls=cert"
        kubectl_edge("create", "ingress", "front", rule, f"--annotation={annotation}=edge/ca")
        expected = ["InvalidSecret", "NoReplicas", "UnsupportedAnnotation"]
        until(lambda: reasons("ingress/front"), expected)
        kubectl_edge("annotate", "ingress/front", f"{annotation}-")
        pair = self_signed(datetime.now(UTC))
        files = {"tls.crt": pair.chain, "tls.key": pair.key}
        data = {name: base64.b64encode(each).decode() for name, each in files.items()}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "cert"}}
        secret |= {"type": "kubernetes.io/tls", "data": data}
        kubectl_edge("create", "-f", "-", stdin=json.dumps(secret))
        until(lambda: reasons("ingress/front"), ["NoReplicas"])

    def test_a_route_is_reported_with_the_controllers_condition(self, kubectl_edge):
        group = "gateway.networking.k8s.io"
        version = custom_resources.version(subresources={"status": {}})
        kinds = {"gatewayclasses": "GatewayClass", "gateways": "Gateway", "httproutes": "HTTPRoute"}
        for plural, kind in kinds.items():
            crd = custom_resources.definition(plural, version, group=group, kind=kind)
            crd["metadata"]["annotations"] = {"api-approved.kubernetes.io": "unapproved"}
            crd["spec"]["scope"] = "Cluster" if kind == "GatewayClass" else "Namespaced"
            kubectl_edge("create", "-f", "-", stdin=json.dumps(crd))
        kubectl_edge("wait", "crd", "--all", "--for=condition=Established", f"--timeout={WAIT_S}s")
        new = partial(custom_resources.resource, group=group)
        rules = [{"backendRefs": [{"name": "absent", "port": 80}]}]
        route = new("HTTPRoute", "api", parentRefs=[{"name": "edge"}], rules=rules)
        kubectl_edge("create", "-f", "-", stdin=json.dumps(route))
        until(lambda: reasons("httproute/api"), ["GatewayNotFound"])
        listeners = [{"name": "http", "port": 8081, "protocol": "HTTP"}]
        gateway = new("Gateway", "edge", gatewayClassName="pybernetes", listeners=listeners)
        kubectl_edge("create", "-f", "-", stdin=json.dumps(gateway))
        until(lambda: reasons("httproute/api"), ["BackendNotFound"])
        assert reasons("api") == ["BackendNotFound"]
        until(lambda: "BackendNotFound" in why())

    def test_a_policy_that_blocks_dns_is_named(self, kubectl_edge):
        kubectl_edge("run", "client", "--image=shell:1", "--command", "--", "sleep", "900")
        kubectl_edge("wait", "pod/client", "--for=condition=Ready", f"--timeout={WAIT_S}s")
        connection = ("-n", "edge", "pod/client", "--to=svc/web")
        assert "DNS" not in why(*connection)
        policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy"}
        spec = {
            "podSelector": {},
            "policyTypes": ["Egress"],
            "egress": [{"ports": [{"port": 8080}]}],
        }
        policy |= {"metadata": {"name": "web-only"}, "spec": spec}
        kubectl_edge("create", "-f", "-", stdin=json.dumps(policy))
        until(lambda: "NetworkPolicy edge/web-only blocks DNS" in why(*connection))
        until(lambda: reasons("pod/client"), ["NetworkPolicyBlocksDNS"])


def test_a_cluster_that_is_down_is_an_error(cluster):
    cluster.down()
    assert "this cluster is down" in error()


def test_an_unreachable_api_server_is_an_error(cluster):
    cluster.down()
    message = error(f"--kubeconfig={cluster.kubeconfig}")
    assert f"cannot reach the API server: https://127.0.0.1:{cluster.api_port}" in message
