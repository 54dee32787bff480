name: Pybernetes
description: Install Pybernetes and start a Kubernetes cluster, in place of kind.
branding:
  icon: server
  color: blue

inputs:
  cluster_name:
    description: Name of the cluster. Its kubeconfig context is kind-NAME.
    default: kind
  config:
    description: Path of a kind config file.
    default: ""
  kubeconfig:
    description: Kubeconfig to add the cluster to (default $KUBECONFIG or ~/.kube/config).
    default: ""
  runtime:
    description: Container runtime (auto, process, docker or cri).
    default: auto
  install_only:
    description: If true, only put pybernetes and kind on the PATH.
    default: "false"
  python:
    description: Python 3.11 or newer, for the virtualenv that Pybernetes is installed in.
    default: python3

runs:
  using: composite
  steps:
    - name: Install Pybernetes
      shell: bash
      env:
        INPUT_PYTHON: ${{ inputs.python }}
      run: |
        home="$RUNNER_TEMP/pybernetes"
        "$INPUT_PYTHON" -m venv "$home/venv"
        "$home/venv/bin/pip" install --quiet --disable-pip-version-check "$GITHUB_ACTION_PATH"
        mkdir -p "$home/bin"
        ln -sf "$home/venv/bin/pybernetes" "$home/bin/pybernetes"
        ln -sf "$home/venv/bin/pybernetes" "$home/bin/kind"
        echo "$home/bin" >>"$GITHUB_PATH"
    # Ubuntu 24.04 allows user namespaces only to programs with an AppArmor profile that says so.
    - name: Allow user namespaces
      shell: bash
      run: |
        bin=$(realpath -- "$RUNNER_TEMP/pybernetes/venv/bin")
        is_restricted=$("$bin/python" -P -c '
        from pybernetes.cluster.host_isolation import namespace_restriction
        from pybernetes.machinery.host_restrictions import APPARMOR
        print(namespace_restriction() == APPARMOR)')
        [ "$is_restricted" = True ] || exit 0
        profile="abi <abi/4.0>, profile \"$bin/pybernetes\" flags=(unconfined) { userns, }"
        if sudo -n apparmor_parser --replace --skip-cache <<<"$profile"; then
          echo "Used sudo to load an AppArmor profile that allows $bin/pybernetes user namespaces."
        else
          echo "::warning::AppArmor restricts user namespaces, so pods have no images, volumes or" \
            "cluster DNS. Fix: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0"
        fi
    # Without it, NetworkPolicies do not separate pods.
    - name: Load br_netfilter
      shell: bash
      run: |
        [ ! -d /proc/sys/net/bridge ] || exit 0
        if sudo -n modprobe br_netfilter; then
          echo "Used sudo to load the kernel module br_netfilter."
        else
          echo "::warning::NetworkPolicies are not enforced. Fix: sudo modprobe br_netfilter"
        fi
    - name: Create the cluster
      shell: bash
      env:
        INPUT_CLUSTER_NAME: ${{ inputs.cluster_name }}
        INPUT_CONFIG: ${{ inputs.config }}
        INPUT_KUBECONFIG: ${{ inputs.kubeconfig }}
        INPUT_INSTALL_ONLY: ${{ inputs.install_only }}
        PYBERNETES_KIND_RUNTIME: ${{ inputs.runtime }}
      run: |
        case "$INPUT_INSTALL_ONLY" in
          true) exit 0 ;;
          false) ;;
          *) echo "install_only must be true or false" >&2; exit 1 ;;
        esac
        kind create cluster --name="$INPUT_CLUSTER_NAME" --config="$INPUT_CONFIG" \
          --kubeconfig="$INPUT_KUBECONFIG"
        if [ -n "$INPUT_KUBECONFIG" ]; then
          echo "KUBECONFIG=$(realpath -- "$INPUT_KUBECONFIG")" >>"$GITHUB_ENV"
        fi
