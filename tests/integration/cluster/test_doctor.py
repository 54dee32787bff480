"""`pybernetes doctor`, the host checks of `up` and `why`, and the README's quick start."""

import json
import os
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.support.document_steps import steps
from tests.support.image_layers import Entry, busybox, image, layer
from tests.support.image_registry import ImageRegistry
from tests.support.local_cluster import PYBERNETES
from tests.support.machines.endpoints import Endpoint
from tests.support.paths import ROOT
from tests.support.waiting import until

from ..network.test_rootless_network import NO_USER_NAMESPACES
from ..node.test_rootless_runtime import NOBODY, as_non_root

pytestmark = pytest.mark.timeout(300)

README = ROOT / "README.md"
POD_CHECKS = ("cluster", "pod", "pod-to-pod", "service", "dns", "api")
KILL_SWITCH = """table inet vpn {
    chain input { type filter hook input priority 0; policy drop; iif lo accept; }
    chain output { type filter hook output priority 0; policy drop; oif lo accept; }
}"""


def run(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, check=False, **options)


def checks(result):
    """Return the checks by name. The exit code must be 1 exactly if one is an error."""
    assert result.stdout, result.stderr
    by_name = {each["name"]: each for each in json.loads(result.stdout)["checks"]}
    assert result.returncode == any(each["status"] == "error" for each in by_name.values())
    return by_name


def failed(results):
    return {name: each["message"] for name, each in results.items() if each["status"] == "error"}


@pytest.fixture
def home(monkeypatch):
    """An empty home directory that an unprivileged user owns."""
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        os.chown(name, NOBODY if os.getuid() == 0 else -1, -1)
        monkeypatch.setenv("HOME", name)
        for variable in ("PYBERNETES_DATA_DIR", "XDG_STATE_HOME"):
            monkeypatch.delenv(variable, raising=False)
        yield Path(name)


@pytest.fixture
def as_user(lab, home):
    """Run a script as an unprivileged user, on a machine without a route out."""
    machine = lab.add("laptop")
    # required to mount a new /proc without root
    machine.run("umount", "/proc/sys/kernel/random/boot_id")
    data = home / ".pybernetes"
    machine.env = {"HOME": str(home), "XDG_STATE_HOME": str(home), "KUBECONFIG": "/dev/null"}
    machine.env |= {"PYBERNETES_DATA_DIR": str(data)}

    def as_user(script):
        script = f'cd; [ ! -e {data} ] || eval "$(pybernetes env)"; {script}'
        return machine.attempt(*as_non_root(), "bash", "-ec", script)

    as_user.machine = machine
    yield as_user
    assert as_user("pybernetes down --purge").returncode == 0


@pytest.mark.quick
@pytest.mark.needs("setpriv")
def test_doctor_without_a_cluster_suggests_a_fix_for_each_restriction(home):
    limits = 'ulimit -n 256; echo 1 >/proc/sys/user/max_inotify_instances; exec "$@"'
    # This hides br_netfilter, and rules out node networks.
    limits = f"mount -t tmpfs -o ro none /proc/sys/net; {limits}"
    unshare = NO_USER_NAMESPACES[:3]
    drop_capabilities = NO_USER_NAMESPACES[3:]
    restricted = (*unshare, "--mount", "sh", "-c", limits, "sh", *drop_capabilities)
    found = checks(run(*as_non_root(), *restricted, PYBERNETES, "doctor", "--json"))
    assert (failed(found), found["namespaces"]["status"]) == ({}, "warning")
    assert "user.max_user_namespaces=" in found["namespaces"]["fix"]
    assert "fs.inotify.max_user_instances=" in found["inotify"]["fix"]
    assert found["policies"]["fix"] == "sudo modprobe br_netfilter"
    assert "limit of 256 open files" in found["open-files"]["message"]
    assert found["routes"]["message"].startswith("a new cluster gets 127.")
    assert not (home / ".pybernetes").exists()


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (("doctor", "--outside=example.com"), 2, "must be HOST:PORT"),
        (("doctor", "--outside=127.0.0.1:9"), 1, "--outside needs a running cluster"),
        (("doctor", "--name=typo"), 1, "there is no cluster in"),
        (("up", "--full", "--images=never"), 1, "--full cannot be combined with --images never"),
    ],
)
def test_bad_flags_are_refused(home, arguments, code, message):
    result = run(PYBERNETES, *arguments)
    assert (result.returncode, result.stdout) == (code, "")
    assert message in result.stderr


@pytest.mark.needs("setpriv")
def test_runtime_docker_without_root_is_refused_before_it_is_saved(home, monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", f"unix://{home}/docker.sock")
    result = run(*as_non_root(), PYBERNETES, "up", "--runtime=docker")
    assert result.returncode == 1
    assert "--in-docker" in result.stderr
    assert not (home / ".pybernetes").exists()


@pytest.mark.needs("root")
def test_a_healthy_cluster_passes_and_no_objects_are_left(cluster):
    results = checks(run(PYBERNETES, "doctor", "--json", f"--data-dir={cluster.data_dir}"))
    assert failed(results) == {}
    assert {results[name]["status"] for name in POD_CHECKS} == {"ok"}
    list_leftovers = (
        "get",
        "pods,services",
        "-n=kube-system",
        "-l=pybernetes.io/doctor",
        "-o=name",
    )
    until(lambda: cluster.kubectl(*list_leftovers), "")


@pytest.mark.needs("root", "nft")
def test_missing_firewall_rule_is_printed_by_up_why_and_doctor_commands(lab):
    machine = lab.add("laptop")
    outside = lab.add("outside")
    machine.run("nft", "-f", "-", stdin=KILL_SWITCH)
    output = machine.pybernetes("up", "--runtime=process")
    doctor = (machine.bin / "pybernetes", "doctor", "--json", f"--outside={outside.address}:8000")
    found = checks(machine.attempt(*doctor))
    assert list(failed(found)) == ["firewall", "service", "dns", "api", "egress"]
    fix = found["firewall"]["fix"]
    assert found["dns"]["fix"] == fix
    assert f"Fix: {fix}\n" in output
    [finding] = json.loads(machine.pybernetes("why", "--json"))["findings"]
    assert (finding["reason"], finding["next"]) == ("HostFirewall", fix)

    machine.run("sh", "-c", fix.removeprefix("sudo "))
    until(lambda: json.loads(machine.pybernetes("why", "--json"))["findings"], [])
    with Endpoint.of_machine(outside).serving():
        assert failed(checks(machine.attempt(*doctor))) == {}

    machine.run("ip", "rule", "add", "to", machine.spec.pod_cidr, "prohibit", "priority", "1")
    [finding] = json.loads(machine.pybernetes("why", "--json"))["findings"]
    machine.run("sh", "-c", finding["next"].removeprefix("sudo "))
    assert json.loads(machine.pybernetes("why", "--json"))["findings"] == []


@pytest.mark.needs("root", "setpriv", "busybox", "curl", "kubectl")
def test_rootless_quick_start_pulls_an_image_and_serves_http(as_user):
    *start, fetch, stop = (each.command for each in steps(README.read_text(), "quick start"))
    server = ["/bin/busybox", "httpd", "-f", "-h", "/www"]
    web = image(busybox(), layer(Entry("www/index.html", b"hello")), Entrypoint=server)
    with as_user.machine.network(), ImageRegistry() as registry:
        registry.add("traefik/whoami:v1.10", web)
        as_user.machine.env["PYBERNETES_NODEAGENT_REGISTRY_MIRRORS"] = f"docker.io={registry.host}"
        result = as_user("\n".join(start))
    assert result.returncode == 0, result.stderr
    until(lambda: as_user(fetch).stdout, "hello")
    found = checks(as_user("pybernetes doctor --json"))
    assert {found[name]["status"] for name in POD_CHECKS} == {"ok"}, failed(found)
    assert as_user(stop).returncode == 0


@pytest.mark.needs("root", "setpriv", "kubectl")
def test_the_defaults_are_suggested_only_for_failures_that_they_would_fix(as_user):
    scripts = {
        "dns": "echo could not resolve host: db; exit 1",
        "files": "/app/server",
        "bug": "echo division by zero; exit 1",
    }
    output = as_user("pybernetes up --images auto --rootless-network host").stdout
    assert "up --rootless-network isolated" in output
    for name, script in scripts.items():
        as_user(f"kubectl run {name} --image=app --restart=Never --command -- sh -c '{script}'")
    as_user("kubectl wait pods --all --for=jsonpath={.status.phase}=Failed --timeout=100s")
    why = {name: as_user(f"pybernetes why pod/{name}").stdout for name in scripts}
    assert [name for name in scripts if "up --images always" in why[name]] == ["dns", "files"]
    assert 'on the host\'s files, not on image "app"' in why["files"]
    found = checks(as_user("pybernetes doctor --json"))
    assert (found["service"]["status"], found["dns"]["status"]) == ("ok", "warning")
    assert found["dns"]["fix"].endswith("up --rootless-network isolated")
    assert (found["connect"]["status"], found["connect"]["fix"]) == ("warning", found["dns"]["fix"])


@pytest.mark.needs("root", "setpriv", "busybox", "kubectl")
def test_advice_for_a_named_cluster_works_when_pasted(as_user):
    def shell(script):
        result = as_user.machine.attempt(*as_non_root(), "bash", "-ec", f"cd; {script}")
        assert result.returncode == 0, result.stderr
        return result.stdout

    def doctor():
        report = json.loads(shell("pybernetes doctor --name a --json || true"))
        return {each["name"]: each for each in report["checks"]}

    def advice():
        report = json.loads(shell("pybernetes why web --name a --json"))
        return {each["reason"]: each["next"] for each in report["findings"]}

    data = "~/.pybernetes/clusters/a"
    web = image(busybox(), Entrypoint=["/bin/busybox", "sleep", "900"])
    with as_user.machine.network(), ImageRegistry() as registry:
        registry.add("web:1", web)
        try:
            shell("pybernetes up --name a --images never --rootless-network host")
            shell(f"kill -STOP $(xargs <{data}/run/lock)")
            before = doctor()
            shell(before["cluster"]["fix"])
            shell("pybernetes status --name a")
            spec = '{"spec": {"terminationGracePeriodSeconds": 0}}'
            shell(
                f"KUBECONFIG={data}/kubeconfig kubectl run web --image={registry.host}/web:1"
                f" --overrides='{spec}'"
            )
            command = until(lambda: advice().get("CreateContainerError")).partition(": ")[2]
            shell(command)
            shell(before["dns"]["fix"])
            until(advice, {})
            assert doctor()["dns"]["status"] == "ok"
        finally:
            shell("pybernetes down --name a --purge")


@pytest.mark.needs("setpriv", "sysctl", "jq")
def test_the_fix_for_a_namespace_limit_lifts_it(home):
    script = """
        sudo() { "$@"; }
        check() { "$0" doctor --json | jq -r ".checks[] | select(.name == \\"namespaces\\").$1"; }
        mount -t tmpfs none /etc/sysctl.d
        echo 0 >/proc/sys/user/max_mnt_namespaces
        eval "$(check fix)" >/dev/null
        cat /etc/sysctl.d/*.conf >&2
        check status
    """
    result = run(*as_non_root(), "unshare", "-Urnm", "sh", "-ec", script, PYBERNETES)
    assert result.stdout == "ok\n", result.stderr
    assert "user.max_mnt_namespaces = 65536" in result.stderr
