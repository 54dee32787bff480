"""What docs/runtimes.md says of root's containers on cgroup v2, with AppArmor and huge pages."""

import shlex

import pytest

from .scripts import LOAD, UP, start

PRIVILEGED = {"privileged": True}
ENTER_OWN_CGROUP = "cd /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)"
SLEEP = "exec sleep 9999"


@pytest.fixture(scope="module", autouse=True)
def cluster(vm):
    vm.root(f"sysctl vm.nr_hugepages=4; {UP} --nodes 1 --runtime process; {LOAD}")


def in_pod(name, script):
    return f"kubectl exec {name} -- sh -ec {shlex.quote(script)}"


def move_processes_to(cgroup):
    """Return a script that moves itself and PID 1 to a new cgroup, relative to their own."""
    procs = f"{cgroup}/cgroup.procs"
    return f"{ENTER_OWN_CGROUP}; mkdir {cgroup}; echo 1 >{procs}; echo $$ >{procs}"


def test_exec_joins_pid_1_after_a_container_has_delegated_its_cgroup(vm):
    vm.root(start("systemd", SLEEP, security=PRIVILEGED, memory="64Mi"))
    vm.root(in_pod("systemd", f"{move_processes_to('init')}; echo +memory >cgroup.subtree_control"))
    assert vm.root(in_pod("systemd", "basename $(cat /proc/self/cgroup)")) == "init"


def test_exec_fails_after_a_container_has_removed_its_cgroup(vm):
    vm.root(start("moved", SLEEP, security=PRIVILEGED, memory="64Mi"))
    vm.root(in_pod("moved", f"{move_processes_to('../other')}; rmdir $PWD"))
    assert "cgroup.procs" in vm.root(f"! {in_pod('moved', 'true')}")


def test_a_container_lacks_the_controllers_that_no_limit_needs(vm):
    vm.root(start("plain", SLEEP, memory="64Mi"))
    controllers = set(vm.root(in_pod("plain", "cat /sys/fs/cgroup/cgroup.controllers")).split())
    assert controllers >= {"cpu", "memory", "pids"}
    assert controllers.isdisjoint({"cpuset", "misc", "rdma"})


def test_huge_pages_are_limited_for_the_pod(vm):
    vm.root(start("huge", SLEEP, security=PRIVILEGED, memory="64Mi", **{"hugepages-2Mi": "4Mi"}))
    assert vm.root(in_pod("huge", f"{ENTER_OWN_CGROUP}; cat ../hugetlb.2MB.max")) == str(4 << 20)


def test_an_apparmor_profile_that_is_not_loaded_is_named_in_a_start_error(vm):
    security = {"appArmorProfile": {"type": "Localhost", "localhostProfile": "absent"}}
    terminated = ".status.containerStatuses[0].state.terminated"
    vm.root(start("confined", SLEEP, f"jsonpath={{{terminated}.reason}}=StartError", security))
    assert "absent" in vm.root(f"kubectl get pod confined -o jsonpath={{{terminated}.message}}")
