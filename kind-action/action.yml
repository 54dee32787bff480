name: Pybernetes for helm/kind-action
description: Start a Kubernetes cluster with the inputs and defaults of helm/kind-action.

inputs:
  version:
    description: A release of kind, which `kind version` prints. Without a node image, the cluster has its Kubernetes version.
    default: v0.31.0
  config:
    description: Path of a kind config file.
  kubeconfig:
    description: Kubeconfig to add the cluster to (default $KUBECONFIG or ~/.kube/config).
  node_image:
    description: A node image, whose tag chooses the Kubernetes version. It is not pulled.
  cluster_name:
    description: Name of the cluster. Its kubeconfig context is kind-NAME.
    default: chart-testing
  wait:
    description: Timeout, if longer than 5m. The action always waits until the cluster is ready.
    default: 60s
  verbosity:
    description: Any value but 0 gets a warning. `kind export logs` has the details.
    default: "0"
  kubectl_version:
    description: Release of kubectl to put on the PATH.
    default: v1.35.0
  registry:
    description: If true, run an image registry in Docker, which the job, the nodes and the pods reach.
    default: "false"
  registry_image:
    description: Image of that registry.
    default: registry:2
  registry_name:
    description: Its container name and host name.
    default: kind-registry
  registry_port:
    description: Its port.
    default: "5000"
  registry_enable_delete:
    description: If true, it lets clients delete images.
    default: "false"
  install_only:
    description: If true, only put kind, kubectl and pybernetes on the PATH.
    default: "false"
  ignore_failed_clean:
    description: If true, a failure to delete the cluster or the registry does not fail the job.
    default: "false"
  cloud_provider:
    description: If true, Services of type LoadBalancer get an address. Here they always do.
    default: "false"
  from:
    description: Path of a file from `pybernetes save`. If not empty, the cluster is a copy of it.
  strict:
    description: If false, the cluster has short waits, as with `pybernetes up --no-strict`. By default, a new cluster is strict, and a copy is like its original.

outputs:
  LOCAL_REGISTRY:
    description: The registry's NAME:PORT, if `registry` is true.

# A composite action cannot clean up after the job.
runs:
  using: node24
  main: main.js
  post: post.js
