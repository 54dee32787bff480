# shellcheck shell=bash
# Functions that prepare a GitHub runner, for this action and the one at the repository's root.

home="$RUNNER_TEMP/pybernetes"

fail() {
    echo "::error::$*"
    exit 1
}

# Sets `python`. Argument: the Python to use. `python3` may be too old, as on Ubuntu 24.04, and then
# stands for any other. One with ensurepip is preferred, because only that can fall back on pip.
choose_python() {
    local candidates=("$1") modules
    if [ "$1" = python3 ]; then
        candidates+=(/usr/bin/python3 "${RUNNER_TOOL_CACHE:-}"/Python/3.*/*/bin/python3)
        candidates+=(python3.14 python3.15)
    fi
    for modules in "ensurepip, sys" sys; do
        for python in "${candidates[@]}"; do
            if "$python" -I -c "import $modules; sys.exit(sys.version_info < (3, 14))" 2>/dev/null; then
                return
            fi
        done
    done
    fail "Pybernetes needs Python 3.14 or newer, and $1 is older or missing." \
        "Add actions/setup-python before this step."
}

# Arguments: a Python as for `choose_python`, and the repository's directory.
install_pybernetes() {
    local python
    choose_python "$1"
    "$python" "$2/tools/install" "$home/venv" || fail "Cannot install Pybernetes."
    mkdir -p "$home/bin"
    ln -sf "$home/venv/bin/pybernetes" "$home/bin/pybernetes"
    ln -sf "$home/venv/bin/pybernetes" "$home/bin/kind"
}

# Without it, the runner's AppArmor profiles, such as MySQL's, confine the programs of images.
load_containers_profile() {
    grep -qsx Y /sys/module/apparmor/parameters/enabled || return 0
    local profile
    profile=$("$home/venv/bin/python" -P -c '
from pybernetes.formats.apparmor_profiles import CONTAINERS_PROFILE
print(CONTAINERS_PROFILE)')
    if sudo -n apparmor_parser --replace --skip-cache <<<"$profile"; then
        echo "Used sudo to load an AppArmor profile for containers."
    else
        echo "::warning::The runner's AppArmor profiles may confine the programs of images."
    fi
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
        echo "::warning::AppArmor restricts user namespaces, so pods are only partly" \
            "isolated. Fix: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0"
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

# The input `strict` also holds for each `kind create cluster` of a later step.
export_strict() {
    case "${INPUT_STRICT:-}" in
        '') return 0 ;;
        true | 1) export PYBERNETES_KIND_STRICT=true ;;
        false | 0) export PYBERNETES_KIND_STRICT=false ;;
        *) fail "strict must be true or false" ;;
    esac
    echo "PYBERNETES_KIND_STRICT=$PYBERNETES_KIND_STRICT" >>"$GITHUB_ENV"
}

# Starts a copy under the name and context of a kind cluster. Argument: `env` or `with_sudo`.
start_copy() {
    local name="kind-${INPUT_CLUSTER_NAME:-kind}" flags=()
    [ "${PYBERNETES_KIND_RUNTIME:-auto}" = auto ] || flags=(--runtime="$PYBERNETES_KIND_RUNTIME")
    case "${PYBERNETES_KIND_STRICT:-}" in
        true | 1) flags+=(--strict) ;;
        false | 0) flags+=(--no-strict) ;;
    esac
    [ -z "${PYBERNETES_KIND_ACCEPT_GAPS:-}" ] || flags+=(--accept-gap="$PYBERNETES_KIND_ACCEPT_GAPS")
    "$1" "$home/bin/pybernetes" up --from="$INPUT_FROM" --name="$name" --context="$name" \
        --timeout=300 "${flags[@]}" || fail "Cannot start a copy of $INPUT_FROM."
    "$home/bin/kind" export kubeconfig --name="${name#kind-}" --kubeconfig="${INPUT_KUBECONFIG:-}"
}
