"""cgroup v2 under systemd and in a container, logout, and Ubuntu's AppArmor. Tests run in order."""

import shlex

import yaml

from pybernetes.machinery.host_restrictions import APPARMOR, NOT_DELEGATED
from pybernetes.operations.doctor.limits import NO_ISOLATION
from tests.support.paths import ROOT

from .scripts import ALLOW_SUDO, LOAD, UP, start

SCOPES = "find /sys/fs/cgroup/user.slice -name 'pybernetes-*.scope'"
SUPERVISOR = "$(xargs <~dev/.pybernetes/run/lock)"
LIMITS = "cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/cpu.max"
HOG = "dd if=/dev/zero of=/dev/null bs=200M count=1"
OOM_KILLED = "{.status.containerStatuses[0].state.terminated.reason}=OOMKilled"
UBUNTU = """
abi <abi/4.0>,
profile ubuntu flags=(attach_disconnected) {
  deny capability,
  userns, network, signal, dbus, unix, mqueue, ptrace,
  /{,**} rwlkm, /** pix, /usr/bin/sudo Ux,
}
"""
"""Imitates Ubuntu 24.04's profile `unprivileged_userns`, which applies in a new namespace."""


def restriction(vm, name):
    program = f"from pybernetes.cluster import host_isolation as h; print(h.{name}_restriction())"
    return vm.user(f"/opt/checkout/.venv/bin/python -c '{program}'")


def configure_logind(vm, setting):
    vm.root(f"echo {setting} >>/etc/systemd/logind.conf; systemctl restart systemd-logind")


def test_rootless_enforces_memory_limits_and_reports_missing_cpu_delegation(vm):
    configure_logind(vm, "UserStopDelaySec=0")
    vm.root("""
        mkdir /etc/systemd/system/user@.service.d; cd /etc/systemd/system/user@.service.d
        printf '[Service]\\nDelegate=\\nDelegate=memory pids\\n' >as-before-252.conf
        systemctl daemon-reload""")
    assert restriction(vm, "cgroup") == str(NOT_DELEGATED)
    output = vm.user(f"""
        {UP}; cat ~/.pybernetes/logs/supervisor.log; {LOAD}
        {start("old", "sleep 9999", memory="64Mi", cpu="500m")}
        {start("hog", HOG, f"jsonpath={OOM_KILLED}", memory="64Mi")}
        kubectl get events --field-selector reason=LimitsNotEnforced -o jsonpath={{..message}}""")
    assert output.splitlines()[-1] == f"cpu limits are not enforced: {NOT_DELEGATED}"


def test_without_lingering_the_cluster_survives_logout_by_default(vm):
    vm.root("eventually sh -c 'loginctl show-user dev -p State | grep closing'")
    vm.root(f"systemctl is-active user@1000; grep pybernetes- /proc/{SUPERVISOR}/cgroup")
    assert restriction(vm, "linger") == "None"


def test_restarted_supervisor_adopts_cgroups_and_down_removes_them(vm):
    scope = vm.root(SCOPES)
    output = vm.user(f"""
        kill -9 {SUPERVISOR}; {UP}; cat ~/.pybernetes/logs/supervisor.log
        {start("new", "sleep 9999", memory="32Mi")}
        kubectl get --raw /api/v1/nodes/node-1/proxy/stats/summary |
            jq -e '.pods[] | select(.podRef.name == "old") | .memory.usageBytes > 0'
        for pod in old new; do kubectl exec $pod -- cat /sys/fs/cgroup/memory.max; done""")
    assert output.splitlines()[-2:] == [str(64 << 20), str(32 << 20)]
    assert vm.root(SCOPES) == scope
    vm.user(f"""pybernetes down --purge; eventually bash -c "! {SCOPES} | grep ." """)
    hidden_from_pods = vm.root("readlink ~dev/.local/state/pybernetes/data-dirs/*")
    assert hidden_from_pods == "/home/dev/.local/share/pybernetes/images"
    vm.root("eventually sh -c '! loginctl show-user dev'")


def test_suggested_fixes_enable_cpu_limits_and_lingering(vm):
    vm.root(NOT_DELEGATED.fix)  # the user's systemd is not running, as after a reboot
    configure_logind(vm, "KillUserProcesses=yes")
    vm.root("USER=dev; " + restriction(vm, "linger").partition("Fix: ")[2])
    vm.user(f"{UP}; {LOAD}; {start('web', 'sleep 9999', memory='32Mi', cpu='500m')}")
    vm.root("eventually sh -c 'loginctl show-user dev -p State | grep lingering'")
    assert vm.user(f"kubectl exec web -- {LIMITS}").split() == [str(32 << 20), "50000", "100000"]
    script = "awk '/ - cgroup/ {print $4, $5}' /proc/self/mountinfo; cat /proc/self/cgroup"
    script += "; touch /tmp/a; chown 999 /tmp/a; stat -c %u /tmp/a"
    output = vm.user(f"kubectl exec web -- sh -ec {shlex.quote(script)}")
    assert output.split() == ["/", "/sys/fs/cgroup", "0::/", "999"]
    vm.user("pybernetes down --purge")


def test_limits_are_enforced_in_a_privileged_container(vm):
    inside = f"""
        set -e; umount /sys/fs/cgroup; mount -t cgroup2 none /sys/fs/cgroup
        for each in /etc/hosts /etc/hostname /etc/resolv.conf; do mount --bind $each $each; done
        {UP} --runtime process; {LOAD}
        {start("hog", f"{LIMITS}; {HOG}", f"jsonpath={OOM_KILLED}", memory="64Mi", cpu="1")}
        kubectl logs hog | grep -x {64 << 20}  # or the node might have measured the memory
        cat /sys/fs/cgroup/cgroup.type"""
    output = vm.root(f"""
        export -f eventually
        systemd-run --scope --expand-environment=no -p Delegate=yes unshare --cgroup --mount \\
            bash -c {shlex.quote(f"trap 'pybernetes down --purge >/dev/null' EXIT; {inside}")}""")
    assert output.splitlines()[-1] == "domain"


def on_ubuntu(vm, script):
    return vm.user(f"export -f eventually; aa-exec -p ubuntu -- bash -ec {shlex.quote(script)}")


def test_the_demo_and_images_run_under_apparmor_and_report_the_restriction(vm):
    vm.user("pybernetes down --purge")  # after a failed test
    vm.root(f"apparmor_parser --replace <<<{shlex.quote(UBUNTU)}")
    on_ubuntu(vm, "unshare --user true; if unshare -Ur true; then exit 1; fi")
    output = on_ubuntu(
        vm, "make -C /opt/checkout demo NODES=1 PYBERNETES_DATA_DIR=$HOME/.pybernetes"
    )
    assert NO_ISOLATION in output
    assert f"because {APPARMOR.cause}. Fix: printf " in output
    assert "The new pod has the same volume, with every entry" in output
    pod = start("web", "sleep 9999")
    events = on_ubuntu(vm, f"pybernetes down --purge; {UP}; {LOAD}; {pod} kubectl events")
    assert f"with only partial isolation, because {APPARMOR.cause}. Fix: printf " in events


def test_github_action_lifts_the_apparmor_restriction_only_for_pybernetes(vm):
    steps = yaml.safe_load((ROOT / "action.yml").read_text())["runs"]["steps"]
    (step,) = (each["run"] for each in steps if each["name"] == "Load AppArmor profiles")
    allow = (
        f"RUNNER_TEMP=~ GITHUB_ACTION_PATH=/opt/checkout bash -eo pipefail -c {shlex.quote(step)}"
    )
    vm.user("pybernetes down --purge; mkdir pybernetes; ln -s /opt/checkout/.venv pybernetes/venv")
    assert f"Fix: {APPARMOR.fix.partition(' | ')[0]}" in on_ubuntu(vm, allow)
    vm.root(ALLOW_SUDO)
    on_ubuntu(
        vm,
        f"""{allow}; if unshare -Ur true; then exit 1; fi
        {UP}; {LOAD}; {start("web", "sleep 9999")}""",
    )


def test_the_printed_profile_isolates_pods_and_survives_a_reboot(vm):
    script = "/opt/checkout/.venv/bin/pybernetes"
    python = "/opt/checkout/.venv/bin/python"
    load_ubuntu = f"apparmor_parser --replace <<<{shlex.quote(UBUNTU)}"
    vm.user("pybernetes down --purge")
    vm.root(f"apparmor_parser --remove <<<{shlex.quote(f'profile {script} {{}}')}")  # the action's
    note = on_ubuntu(vm, UP).partition(f"{APPARMOR.cause}. Fix: ")[2]
    assert NO_ISOLATION not in on_ubuntu(vm, note.splitlines()[0])
    vm.user("pybernetes down --purge")
    vm.reboot()
    vm.root(load_ubuntu)
    doctor = f"{python} -m pybernetes doctor | grep namespaces"
    assert on_ubuntu(vm, doctor).split() == ["ok", "namespaces", "available"]
    vm.root("apparmor_parser --remove /etc/apparmor.d/pybernetes-*")
    assert "is not in effect" in on_ubuntu(vm, doctor)
