# shellcheck shell=bash
# Functions that prepare a GitHub runner, for this action and the one at the repository's root.

home="$RUNNER_TEMP/pybernetes"

fail() {
    echo "::error::$*"
    exit 1
}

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
        echo "::warning::AppArmor restricts user namespaces, so pods run without" \
            "isolation. Fix: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0"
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

# Arguments: NAME=DEFAULT of each input that has no effect on a copy.
refuse_with_from() {
    [ -n "${INPUT_FROM:-}" ] || return 0
    local each name variable
    for each; do
        name=${each%%=*}
        variable=INPUT_${name^^}
        [ "${!variable:-}" = "${each#*=}" ] || fail "$name cannot be combined with from"
    done
}

# Starts a copy under the name and context of a kind cluster. Argument: `env` or `with_sudo`.
start_copy() {
    local name="kind-${INPUT_CLUSTER_NAME:-kind}" flags=()
    [ "${PYBERNETES_KIND_RUNTIME:-auto}" = auto ] || flags=(--runtime="$PYBERNETES_KIND_RUNTIME")
    "$1" "$home/bin/pybernetes" up --from="$INPUT_FROM" --name="$name" --context="$name" \
        --timeout=300 "${flags[@]}" || fail "Cannot start a copy of $INPUT_FROM."
    "$home/bin/kind" export kubeconfig --name="${name#kind-}" --kubeconfig="${INPUT_KUBECONFIG:-}"
}
