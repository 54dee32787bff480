"""Kubernetes' labels, annotations, taints and other keys that several modules use.

Source: https://kubernetes.io/docs/reference/labels-annotations-taints/.
"""

# Labels of nodes
HOSTNAME = "kubernetes.io/hostname"
ARCH = "kubernetes.io/arch"
OS = "kubernetes.io/os"
INSTANCE_TYPE = "node.kubernetes.io/instance-type"
REGION = "topology.kubernetes.io/region"
ZONE = "topology.kubernetes.io/zone"
BETA_ARCH = "beta.kubernetes.io/arch"
BETA_OS = "beta.kubernetes.io/os"
BETA_INSTANCE_TYPE = "beta.kubernetes.io/instance-type"
BETA_REGION = "failure-domain.beta.kubernetes.io/region"
BETA_ZONE = "failure-domain.beta.kubernetes.io/zone"
CONTROL_PLANE_ROLE = "node-role.kubernetes.io/control-plane"
MASTER_ROLE = "node-role.kubernetes.io/master"

# Taints
NOT_READY = "node.kubernetes.io/not-ready"
UNREACHABLE = "node.kubernetes.io/unreachable"
OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
"""The taint with which an operator declares a node shut down."""
UNSCHEDULABLE = "node.kubernetes.io/unschedulable"
DISK_PRESSURE = "node.kubernetes.io/disk-pressure"
MEMORY_PRESSURE = "node.kubernetes.io/memory-pressure"
PID_PRESSURE = "node.kubernetes.io/pid-pressure"
NETWORK_UNAVAILABLE = "node.kubernetes.io/network-unavailable"

# Pods and workloads
POD_INDEX = "apps.kubernetes.io/pod-index"
POD_NAME = "statefulset.kubernetes.io/pod-name"
COMPLETION_INDEX = "batch.kubernetes.io/job-completion-index"
DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
DESIRED_REPLICAS = "deployment.kubernetes.io/desired-replicas"
MAX_REPLICAS = "deployment.kubernetes.io/max-replicas"
REVISION = "deployment.kubernetes.io/revision"
REVISION_HISTORY = "deployment.kubernetes.io/revision-history"
CHANGE_CAUSE = "kubernetes.io/change-cause"
MIRROR_POD = "kubernetes.io/config.mirror"
AVOIDED_PODS = "scheduler.alpha.kubernetes.io/preferAvoidPods"
DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"
POD_SECCOMP = "seccomp.security.alpha.kubernetes.io/pod"

# Networking
SERVICE_NAME = "kubernetes.io/service-name"
HEADLESS = "service.kubernetes.io/headless"
PROXY_NAME = "service.kubernetes.io/service-proxy-name"
TOPOLOGY_HINTS = "service.kubernetes.io/topology-aware-hints"
TOPOLOGY_MODE = "service.kubernetes.io/topology-mode"
SOURCE_RANGES = "service.beta.kubernetes.io/load-balancer-source-ranges"
ENDPOINTS_MANAGED_BY = "endpoints.kubernetes.io/managed-by"
SKIP_MIRROR = "endpointslice.kubernetes.io/skip-mirror"
IP_FAMILY = "ipaddress.kubernetes.io/ip-family"
IP_MANAGED_BY = "ipaddress.kubernetes.io/managed-by"
INGRESS_CLASS = "kubernetes.io/ingress.class"
DEFAULT_INGRESS_CLASS = "ingressclass.kubernetes.io/is-default-class"

# Storage and devices
DEFAULT_STORAGE_CLASS = "storageclass.kubernetes.io/is-default-class"
BETA_DEFAULT_STORAGE_CLASS = "storageclass.beta.kubernetes.io/is-default-class"
BETA_STORAGE_CLASS = "volume.beta.kubernetes.io/storage-class"
NO_PROVISIONER = "kubernetes.io/no-provisioner"
PV_FINALIZER = "kubernetes.io/pv-protection"
PVC_FINALIZER = "kubernetes.io/pvc-protection"
VAC_FINALIZER = "kubernetes.io/vac-protection"
DRA_FINALIZER = "resource.kubernetes.io/delete-protection"

# Credentials
TLS_SECRET = "kubernetes.io/tls"
BOOTSTRAP_TOKEN_SECRET = "bootstrap.kubernetes.io/token"
SERVICE_ACCOUNT_SECRET = "kubernetes.io/service-account-token"
SERVICE_ACCOUNT_NAME = "kubernetes.io/service-account.name"
TOKEN_INVALID_SINCE = "kubernetes.io/legacy-token-invalid-since"
TOKEN_LAST_USED = "kubernetes.io/legacy-token-last-used"
CREDENTIAL_ID = "authentication.kubernetes.io/credential-id"
CLIENT_SIGNER = "kubernetes.io/kube-apiserver-client"
KUBELET_CLIENT_SIGNER = "kubernetes.io/kube-apiserver-client-kubelet"
KUBELET_SERVING_SIGNER = "kubernetes.io/kubelet-serving"
LEGACY_SIGNER = "kubernetes.io/legacy-unknown"

# The API
NAMESPACE_NAME = "kubernetes.io/metadata.name"
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
INITIAL_EVENTS_END = "k8s.io/initial-events-end"
LAST_CHANGE_TRIGGER_TIME = "endpoints.kubernetes.io/last-change-trigger-time"
"""The time of the change that caused the update; proxies measure their latency from it."""
