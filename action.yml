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
  from:
    description: Path of a file from `pybernetes save`. If not empty, the cluster is a copy of it.
    default: ""
  kubeconfig:
    description: Kubeconfig to add the cluster to (default $KUBECONFIG or ~/.kube/config).
    default: ""
  kubernetes_version:
    description: Kubernetes version of the new cluster, such as 1.37 or latest, unless config names a node image.
    default: ""
  runtime:
    description: Container runtime (process, docker, cri or auto). By default, a new cluster uses process, and a copy its original's.
    default: ""
  strict:
    description: If false, the cluster has short waits, as with `pybernetes up --no-strict`. By default, a new cluster is strict, and a copy is like its original.
    default: ""
  install_only:
    description: If true, only put pybernetes and kind on the PATH.
    default: "false"
  python:
    description: Python 3.14 or newer, for the virtualenv that Pybernetes is installed in. If python3 is older, the action looks for another.
    default: python3

runs:
  using: composite
  steps:
    - name: Install Pybernetes
      shell: bash
      env:
        INPUT_PYTHON: ${{ inputs.python }}
      run: |
        source "$GITHUB_ACTION_PATH/kind-action/runner.sh"
        install_pybernetes "$INPUT_PYTHON" "$GITHUB_ACTION_PATH"
        echo "$home/bin" >>"$GITHUB_PATH"
    - name: Load AppArmor profiles
      shell: bash
      run: |
        source "$GITHUB_ACTION_PATH/kind-action/runner.sh"
        allow_user_namespaces
        load_containers_profile
    - name: Create the cluster
      shell: bash
      env:
        INPUT_CLUSTER_NAME: ${{ inputs.cluster_name }}
        INPUT_CONFIG: ${{ inputs.config }}
        INPUT_FROM: ${{ inputs.from }}
        INPUT_KUBECONFIG: ${{ inputs.kubeconfig }}
        INPUT_INSTALL_ONLY: ${{ inputs.install_only }}
        INPUT_KUBERNETES_VERSION: ${{ inputs.kubernetes_version }}
        INPUT_STRICT: ${{ inputs.strict }}
        PYBERNETES_KIND_RUNTIME: ${{ inputs.runtime }}
      run: |
        source "$GITHUB_ACTION_PATH/kind-action/runner.sh"
        refuse_with_from config= kubernetes_version= install_only=false
        export_strict
        if [ -n "$INPUT_KUBERNETES_VERSION" ]; then
          export PYBERNETES_KIND_KUBERNETES_VERSION=$INPUT_KUBERNETES_VERSION
        fi
        case "$INPUT_INSTALL_ONLY" in
          true) exit 0 ;;
          false) ;;
          *) echo "install_only must be true or false" >&2; exit 1 ;;
        esac
        if [ -n "$INPUT_FROM" ]; then
          start_copy env
        else
          kind create cluster --name="$INPUT_CLUSTER_NAME" --config="$INPUT_CONFIG" \
            --kubeconfig="$INPUT_KUBECONFIG"
        fi
        if [ -n "$INPUT_KUBECONFIG" ]; then
          echo "KUBECONFIG=$(realpath -- "$INPUT_KUBECONFIG")" >>"$GITHUB_ENV"
        fi
