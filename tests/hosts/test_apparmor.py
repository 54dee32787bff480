"""Containers beside the host's AppArmor profiles, and beside our own. Tests run in order."""

import shlex

import pytest

from pybernetes.formats.apparmor_profiles import CONTAINERS_COMMAND
from pybernetes.linux import apparmor

from .scripts import ALLOW_SUDO, LOAD, UP, start

SCRIPT = "/opt/checkout/.venv/bin/pybernetes"
HOSTS_MYSQL = """
profile /usr/sbin/mysqld flags=(attach_disconnected) {
  file, deny /etc/my.cnf r, signal (receive) peer=unconfined,
}
"""
"""Like the profile of Ubuntu's package, it attaches by path and forbids an image's files."""
CREATE_CONTEXT = """
mkdir -p /srv/mysql; cd /srv/mysql
printf '#!/bin/sh\\ncat /etc/my.cnf /proc/self/attr/current\\n' >mysqld; chmod +x mysqld
echo settings >my.cnf
printf 'FROM busybox\\nCOPY mysqld /usr/sbin/\\nCOPY my.cnf /etc/\\n' >Dockerfile
{ cat Dockerfile; echo RUN mysqld; } >Dockerfile.run
"""
BUILD = "pybernetes build -t mysql:1 /srv/mysql"
BUILD_WITH_RUN = "pybernetes build -t other:1 -f /srv/mysql/Dockerfile.run /srv/mysql"
SUCCEEDED = "jsonpath={.status.phase}=Succeeded"
FAILED = "jsonpath={.status.phase}=Failed"
OWN_LABEL = "pybernetes-containers (enforce)"
DOCKERS_LABEL = "docker-default (enforce)"
RUNTIME_DEFAULT = {"appArmorProfile": {"type": "RuntimeDefault"}}
EXIT_ON_TERM = "trap 'exit 7' TERM; echo ready; sleep 9999 & wait"


@pytest.fixture(scope="module", autouse=True)
def host(vm):
    vm.root(f"{ALLOW_SUDO}; {CREATE_CONTEXT} apparmor_parser -r <<<{shlex.quote(HOSTS_MYSQL)}")


def run_mysql(run, name, until=SUCCEEDED, security=None):
    """Return the log of a pod that runs the image's mysqld."""
    run(start(name, "mysqld", until, security, image="mysql:1"))
    return run(f"kubectl logs {name}").splitlines()


def check_pause(run, name):
    """Check that a pause of the node stops a pod's process, and that healing continues it."""
    state = "ps -o state= -p $(pgrep -xf 'sleep 9999')"
    output = run(f"pybernetes node pause node-1; {state}; pybernetes node heal; {state}")
    assert [line for line in output.splitlines() if len(line) == 1] == ["T", "S"]
    run(f"eventually kubectl exec {name} -- true")


def test_why_names_the_hosts_profile_if_a_rootless_node_has_none_for_containers(vm):
    vm.user(f"{UP}; {LOAD}; {BUILD}")
    assert "/usr/sbin/mysqld (enforce)" in run_mysql(vm.user, "denied", FAILED)
    output = vm.user("pybernetes why pod/denied || true")
    assert "AppArmor profile /usr/sbin/mysqld" in output
    assert CONTAINERS_COMMAND in output


def test_the_hosts_profile_spares_a_rootless_container_after_the_printed_fix(vm):
    vm.user(f"{apparmor.command_for(SCRIPT)}; pybernetes down; {UP}; {BUILD_WITH_RUN}")
    security = {"runAsUser": 999, "allowPrivilegeEscalation": False}
    assert run_mysql(vm.user, "spared", security=security) == ["settings", OWN_LABEL]


def test_a_rootless_pod_gets_dockers_profile_as_the_runtime_default(vm):
    vm.root("systemctl start docker; docker load -i /opt/images/busybox.tar")
    vm.user(start("default", EXIT_ON_TERM, security=RUNTIME_DEFAULT))
    assert vm.user("kubectl exec default -- cat /proc/1/attr/current") == DOCKERS_LABEL


def test_our_profile_does_not_keep_signals_from_a_rootless_confined_container(vm):
    check_pause(vm.user, "default")
    vm.user("""
        timeout 20 kubectl exec default -- sleep 8888 || true
        eventually sh -c '! pgrep -xf "sleep 8888"'
        kubectl patch pod default -p '{"metadata": {"finalizers": ["example.com/keep"]}}'
        kubectl delete pod default --grace-period 200 --wait=false
        kubectl wait pod/default --timeout 200s --for 'jsonpath={.status.phase}=Failed'""")
    exit_code = "{.status.containerStatuses[0].state.terminated.exitCode}"
    assert vm.user(f"kubectl get pod default -o jsonpath={exit_code}") == "7"


def test_a_confined_container_dies_with_its_shim(vm):
    vm.user(f"""
        {start("orphan", "exec sleep 7777", security=RUNTIME_DEFAULT)}
        kill -9 $(ps -o ppid= -p $(pgrep -xf 'sleep 7777'))
        eventually sh -c '! pgrep -xf "sleep 7777"'
        pybernetes down --purge""")


def test_root_loads_the_profile_for_containers_itself(vm):
    vm.root("apparmor_parser --remove /etc/apparmor.d/pybernetes-containers")
    vm.root(f"{UP} --runtime process; {LOAD}; {BUILD}")
    assert run_mysql(vm.root, "spared") == ["settings", OWN_LABEL]


def test_the_profile_for_containers_allows_user_namespaces_and_mounts(vm):
    security = {"capabilities": {"add": ["SYS_ADMIN"]}}
    vm.root(start("mounts", "unshare -Urm mount -t tmpfs none /tmp", SUCCEEDED, security))


def test_a_privileged_container_is_unconfined_as_on_kubernetes(vm):
    vm.root(start("privileged", "cat /proc/1/attr/current", SUCCEEDED, {"privileged": True}))
    assert vm.root("kubectl logs privileged") == "unconfined"


def test_our_profile_does_not_keep_roots_signals_from_dockers_containers(vm):
    vm.root(f"pybernetes down --purge; {UP} --runtime docker; {start('web', 'exec sleep 9999')}")
    assert vm.root("kubectl exec web -- cat /proc/1/attr/current") == DOCKERS_LABEL
    check_pause(vm.root, "web")
