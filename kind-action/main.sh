#!/usr/bin/env bash
# The action's main step. The runner passes each input as INPUT_NAME.
set -euo pipefail
here=$(dirname -- "$(realpath -- "$0")")
source "$here/runner.sh"
PATH="$home/bin:$PATH"

# An input that a workflow sets to an empty string has its default.
: "${INPUT_VERSION:=v0.31.0}" "${INPUT_CLUSTER_NAME:=chart-testing}" "${INPUT_WAIT:=60s}"
: "${INPUT_VERBOSITY:=0}" "${INPUT_KUBECTL_VERSION:=v1.35.0}" "${INPUT_REGISTRY_IMAGE:=registry:2}"
: "${INPUT_REGISTRY_NAME:=kind-registry}" "${INPUT_REGISTRY_PORT:=5000}"

check_switches() {
    local name
    for name in registry registry_enable_delete install_only ignore_failed_clean cloud_provider; do
        local -n value="INPUT_${name^^}"
        [[ ${value:=false} =~ ^(true|false)$ ]] || fail "$name must be true or false"
    done
}

check_version() {
    [[ $INPUT_VERSION =~ ^v0\.[1-9][0-9]*\.[0-9]+ ]] ||
        fail "version must be a release of kind, such as v0.31.0"
}

install_once() {
    [ -e "$home/bin/pybernetes" ] || install_pybernetes python3 "$(dirname -- "$here")"
}

# Sets `use_sudo`. The settings are in a script, so that they hold for every later caller of `kind`.
install_kind() {
    use_sudo=false
    if [ "$EUID" != 0 ]; then
        if sudo -n true 2>/dev/null; then
            use_sudo=true
        else
            echo "::warning::Without passwordless sudo the cluster is rootless: it has no" \
                "privileged pods and no host ports below 1024."
            allow_user_namespaces
        fi
    fi
    rm -f "$home/bin/kind"
    cat >"$home/bin/kind" <<END
#!$BASH
export PYBERNETES_KIND_SUDO=$use_sudo
[ -n "\${PYBERNETES_KIND_VERSION:-}" ] || export PYBERNETES_KIND_VERSION=$(printf %q "$INPUT_VERSION")
exec $(printf %q "$home/venv/bin/pybernetes") kind "\$@"
END
    chmod +x "$home/bin/kind"
}

install_kubectl() {
    [[ $INPUT_KUBECTL_VERSION =~ ^v1\.[0-9]+\.[0-9]+[-.a-z0-9]*$ ]] ||
        fail "kubectl_version must be a release, such as v1.35.0"
    local present platform url checksum file="$home/kubectl.partial"
    present=$(kubectl version --client --output=yaml 2>/dev/null | sed -n 's/^ *gitVersion: //p') || present=
    [ "$present" != "$INPUT_KUBECTL_VERSION" ] || return 0
    platform=$(kind version)
    url="https://dl.k8s.io/release/$INPUT_KUBECTL_VERSION/bin/${platform##* }/kubectl"
    local curl=(curl --fail --silent --show-error --location --connect-timeout 20 --max-time 300)
    if checksum=$("${curl[@]}" "$url.sha256") && "${curl[@]}" "$url" >"$file"; then
        [ "$(sha256sum <"$file")" = "$checksum  -" ] || fail "$url has the wrong checksum"
        chmod +x "$file"
        mv "$file" "$home/bin/kubectl"
        hash -r
    elif [ -n "$present" ]; then
        echo "::warning::Cannot download kubectl $INPUT_KUBECTL_VERSION. Using the runner's $present."
    else
        fail "Cannot download $url, and the runner has no kubectl."
    fi
}

# Nodes use the runner's network, so one entry in /etc/hosts serves them and the job.
name_registry() {
    local address="$INPUT_REGISTRY_NAME:$INPUT_REGISTRY_PORT" as_root=(sudo -n)
    [ "$EUID" != 0 ] || as_root=(env)
    local entry="127.0.0.1 $INPUT_REGISTRY_NAME"
    grep -qxF -- "$entry" /etc/hosts || "${as_root[@]}" tee -a /etc/hosts <<<"$entry" ||
        fail "registry needs passwordless sudo, to add $INPUT_REGISTRY_NAME to /etc/hosts"
    echo "LOCAL_REGISTRY=$address" >>"$GITHUB_OUTPUT"
    local variable=PYBERNETES_NODEAGENT_INSECURE_REGISTRIES
    export "$variable=${!variable:+${!variable},}$address"
}

# Prints the address at which pods reach the runner.
host_address() {
    local as_owner=env
    [ "$use_sudo" = false ] || as_owner=with_sudo
    "$as_owner" "$home/bin/pybernetes" status --name="kind-$INPUT_CLUSTER_NAME" --json |
        "$home/venv/bin/python" -c 'import json, sys; print(json.load(sys.stdin)["host_address"])'
}

# Arguments: the name of the container, and flags of `docker run`.
run_registry() {
    docker run --detach --restart=always --name="$1" "${@:2}" \
        --env="REGISTRY_STORAGE_DELETE_ENABLED=$INPUT_REGISTRY_ENABLE_DELETE" -- "$INPUT_REGISTRY_IMAGE"
}

# The registry has no login. So it listens only on 127.0.0.1, for the job and the nodes, and on the
# address for pods.
start_registry() {
    local name=$INPUT_REGISTRY_NAME port=$INPUT_REGISTRY_PORT for_pods= runtime=
    if [ "$INPUT_INSTALL_ONLY" = false ]; then
        for_pods=$(host_address)
        runtime=$(kubectl --kubeconfig="${INPUT_KUBECONFIG:-}" get nodes \
            --output='jsonpath={..containerRuntimeVersion}')
    fi
    if [[ $runtime == *docker://* ]]; then
        # Docker isolates its networks, so its pods may not reach a published port. On the host's
        # network, a registry has one address, and registry:3 would also take its debug port.
        local on_host=(--network=host --env=REGISTRY_HTTP_DEBUG_ADDR=)
        run_registry "$name" "${on_host[@]}" --env="REGISTRY_HTTP_ADDR=127.0.0.1:$port"
        echo "registry=$name" >>"$GITHUB_STATE"
        run_registry "$name-for-pods" "${on_host[@]}" --env="REGISTRY_HTTP_ADDR=$for_pods:$port" \
            --volumes-from="$name"
        echo "registry_for_pods=$name-for-pods" >>"$GITHUB_STATE"
    else
        run_registry "$name" --env="REGISTRY_HTTP_ADDR=:$port" --publish="127.0.0.1:$port:$port" \
            ${for_pods:+--publish="$for_pods:$port:$port"}
        echo "registry=$name" >>"$GITHUB_STATE"
    fi
    curl --silent --output /dev/null --noproxy '*' --max-time 5 --retry 30 --retry-delay 1 \
        --retry-all-errors "http://127.0.0.1:$INPUT_REGISTRY_PORT/v2/" ||
        echo "::warning::The registry does not answer on port $INPUT_REGISTRY_PORT."
}

# Root gets the variables that `kind` gives it, and none of the job's secrets.
with_sudo() {
    local kept='(PYBERNETES|KIND|DOCKER|SSL_CERT)_\w+|(https?|no)_proxy|PYTHONPATH'
    sudo -n --set-home --preserve-env="$(compgen -e | grep -ixE "$kept" | paste -sd,)" \
        ${LD_LIBRARY_PATH:+"LD_LIBRARY_PATH=$LD_LIBRARY_PATH"} "$@"
}

# Tells tools where the registry is (KEP-1755), and lets pods resolve its name to the runner.
announce_registry() {
    local kubectl=(kubectl --kubeconfig="${INPUT_KUBECONFIG:-}") for_pods
    for_pods=$(host_address)
    "${kubectl[@]}" --namespace=kube-public delete configmap local-registry-hosting \
        --ignore-not-found # a copy's
    "${kubectl[@]}" --namespace=kube-public create configmap local-registry-hosting \
        --from-literal="localRegistryHosting.v1=host: \"$INPUT_REGISTRY_NAME:$INPUT_REGISTRY_PORT\""
    # One more key of `coredns` leaves both the Corefile and `coredns-custom` to the job.
    "${kubectl[@]}" create configmap coredns --dry-run=client --output=yaml \
        --from-literal="registry.override=hosts { $for_pods $INPUT_REGISTRY_NAME }" |
        "${kubectl[@]}" --namespace=kube-system apply --server-side --field-manager=kind-action -f -
}

create_cluster() {
    if [ -z "${INPUT_FROM:-}" ]; then
        kind create cluster --name="$INPUT_CLUSTER_NAME" --config="${INPUT_CONFIG:-}" \
            --kubeconfig="${INPUT_KUBECONFIG:-}" --image="${INPUT_NODE_IMAGE:-}" \
            --wait="$INPUT_WAIT" --verbosity="$INPUT_VERBOSITY" 2>&1 |
            sed -u 's/^WARNING: /::warning::/; s/^ERROR: /::error::/'
    elif [ "$use_sudo" = true ]; then
        start_copy with_sudo
    else
        start_copy env
    fi
    [ "$INPUT_REGISTRY" = false ] || announce_registry
    if [ "$INPUT_CLOUD_PROVIDER" = true ]; then
        echo "Services of type LoadBalancer get an address without cloud-provider-kind."
    fi
}

check_switches
refuse_with_from config= node_image= version=v0.31.0 wait=60s verbosity=0 install_only=false
check_version
export_strict
install_once
echo "$home/bin" >>"$GITHUB_PATH"
install_kind
install_kubectl
echo "cluster=$INPUT_CLUSTER_NAME" >>"$GITHUB_STATE"
[ "$INPUT_REGISTRY" = false ] || name_registry
if [ "$INPUT_INSTALL_ONLY" = false ]; then
    create_cluster
elif [ -n "${INPUT_CONFIG:-}${INPUT_NODE_IMAGE:-}" ]; then
    echo "::warning::config and node_image have no effect with install_only."
fi
[ "$INPUT_REGISTRY" = false ] || start_registry
