"""Restricts the host, pastes the fixes of `doctor` into a user's shell, and sees the faults go."""

import json

from pybernetes.machinery.host_restrictions import NAMESPACES_DENIED

PROBLEMS = """problems() {
    { pybernetes doctor --json || true; } | jq -c '[.checks[] | select(.status != "ok")]'
}"""


def test_the_advised_commands_lift_each_restriction_through_sudo(vm):
    vm.root("""
        echo 'dev ALL=NOPASSWD: ALL' >/etc/sudoers.d/dev
        loginctl enable-linger dev; systemctl start user@1000
        sysctl kernel.unprivileged_userns_clone=0 fs.inotify.max_user_instances=12
        sed -i /^dev:/d /etc/subuid /etc/subgid""")
    before, *_, after = vm.user(f"""{PROBLEMS}
        ulimit -n 1024
        problems | tee found; eval "$(jq -r '.[].fix' found)"; problems""").splitlines()
    names = {each["name"] for each in json.loads(before)}
    assert names == {"namespaces", "user-ids", "open-files", "inotify"}
    assert json.loads(after) == []


def test_the_advised_root_cluster_starts_from_a_virtualenv(vm):
    output = vm.user(f"""
        sudo rm /usr/local/bin/pybernetes; PATH=/opt/checkout/.venv/bin:$PATH
        {NAMESPACES_DENIED.fix} --timeout 600""")
    assert "The cluster is up" in output
