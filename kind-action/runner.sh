# shellcheck shell=bash
# Functions that prepare a GitHub runner, for this action and the one at the repository's root.

home="$RUNNER_TEMP/pybernetes"

# Arguments: a Python, and the repository's directory.
install_pybernetes() {
    "$1" -m venv "$home/venv"
    "$home/venv/bin/pip" install --quiet --disable-pip-version-check "$2"
    mkdir -p "$home/bin"
    ln -sf "$home/venv/bin/pybernetes" "$home/bin/pybernetes"
    ln -sf "$home/venv/bin/pybernetes" "$home/bin/kind"
}

# Ubuntu 24.04 allows user namespaces only to programs with an AppArmor profile that says so.
allow_user_namespaces() {
    local bin is_restricted profile
    bin=$(realpath -- "$home/venv/bin")
    is_restricted=$("$bin/python" -P -c '
from pybernetes.cluster.host_isolation import namespace_restriction
from pybernetes.machinery.host_restrictions import APPARMOR
print(namespace_restriction() == APPARMOR)')
    [ "$is_restricted" = True ] || return 0
    profile="abi <abi/4.0>, profile \"$bin/pybernetes\" flags=(unconfined) { userns, }"
    if sudo -n apparmor_parser --replace --skip-cache <<<"$profile"; then
        echo "Used sudo to load an AppArmor profile that allows $bin/pybernetes user namespaces."
    else
        echo "::warning::AppArmor restricts user namespaces, so pods have no images, volumes or" \
            "cluster DNS. Fix: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0"
    fi
}

# Without it, NetworkPolicies do not separate pods.
load_br_netfilter() {
    [ ! -d /proc/sys/net/bridge ] || return 0
    if sudo -n modprobe br_netfilter; then
        echo "Used sudo to load the kernel module br_netfilter."
    else
        echo "::warning::NetworkPolicies are not enforced. Fix: sudo modprobe br_netfilter"
    fi
}
