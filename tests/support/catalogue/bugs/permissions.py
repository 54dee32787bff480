"""RBAC, and the permissions of a container's user."""

from ..application import Application
from ..entry import bug

FORBIDDEN = "403 Forbidden"
ACCOUNT = """
    kind: ServiceAccount
    metadata: {name: operator}
    ---"""
BINDING = """
    kind: RoleBinding
    metadata: {name: operator}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: operator}
    subjects: [{kind: ServiceAccount, name: operator}]
    ---"""
POD_READER = """
    kind: Role
    metadata: {name: operator}
    rules: [{apiGroups: [""], resources: [pods], verbs: [list]}]
    ---"""


def operator_that_gets(path: str) -> str:
    """Return a pod that requests a path of the API with the ServiceAccount."""
    return f"""
    ---
    kind: Pod
    metadata: {{name: operator}}
    spec:
      restartPolicy: Never
      serviceAccountName: operator
      containers: [{{command: [api_get, "{path}"]}}]
    """


@bug(
    ACCOUNT
    + POD_READER
    + BINDING
    + """
    kind: Pod
    metadata: {name: operator}
    spec:
      restartPolicy: Never
      serviceAccountName: operator  # fix
      containers: [{command: [api_get, /api/v1/namespaces/$NAMESPACE/pods]}]
    """,
    symptom=FORBIDDEN,
)
def pod_uses_the_default_service_account(app: Application) -> None:
    """The ServiceAccount has its permissions, but the pod does not name it."""
    app.expect_success("operator")


@bug(
    ACCOUNT
    + POD_READER
    + """
    kind: RoleBinding
    metadata: {name: operator}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: operator}
    subjects:
      - {kind: ServiceAccount, name: operator, namespace: default}  # bug
      - {kind: ServiceAccount, name: operator, namespace: $NAMESPACE}  # fix"""
    + operator_that_gets("/api/v1/namespaces/$NAMESPACE/pods"),
    symptom=FORBIDDEN,
)
def binding_names_another_namespace(app: Application) -> None:
    """The manifests were written for the namespace `default`, and installed elsewhere."""
    app.expect_success("operator")


@bug(
    ACCOUNT
    + BINDING
    + """
    kind: Role
    metadata: {name: operator}
    rules:
      - {apiGroups: [""], resources: [pods], verbs: [get, list]}  # bug
      - {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}  # fix"""
    + operator_that_gets("/api/v1/namespaces/$NAMESPACE/pods?watch=true"),
    symptom=FORBIDDEN,
)
def role_lacks_watch(app: Application) -> None:
    """An informer lists once, and then needs to watch."""
    app.expect_success("operator")


@bug(
    ACCOUNT
    + BINDING
    + """
    kind: Role
    metadata: {name: operator}
    rules:
      - {apiGroups: [""], resources: [pods], verbs: ["*"]}  # bug
      - {apiGroups: [""], resources: [pods, pods/status], verbs: [get]}  # fix"""
    + operator_that_gets("/api/v1/namespaces/$NAMESPACE/pods/operator/status"),
    symptom=FORBIDDEN,
)
def role_lacks_the_subresource(app: Application) -> None:
    """No verb on a resource covers its subresources."""
    app.expect_success("operator")


@bug(
    ACCOUNT
    + BINDING
    + """
    kind: Role
    metadata: {name: operator}
    rules:
      - {apiGroups: [""], resources: [deployments], verbs: [list]}  # bug
      - {apiGroups: [apps], resources: [deployments], verbs: [list]}  # fix"""
    + operator_that_gets("/apis/apps/v1/namespaces/$NAMESPACE/deployments"),
    symptom=FORBIDDEN,
)
def role_names_the_wrong_api_group(app: Application) -> None:
    """A rule for a resource that does not exist is accepted, and grants nothing."""
    app.expect_success("operator")


@bug(
    ACCOUNT
    + """
    kind: ClusterRole
    metadata: {name: $NAMESPACE}
    rules: [{apiGroups: [""], resources: [nodes], verbs: [list]}]
    ---
    kind: RoleBinding  # bug
    kind: ClusterRoleBinding  # fix
    metadata: {name: $NAMESPACE}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: $NAMESPACE}
    subjects: [{kind: ServiceAccount, name: operator, namespace: $NAMESPACE}]"""
    + operator_that_gets("/api/v1/nodes"),
    symptom=FORBIDDEN,
)
def role_binding_cannot_grant_nodes(app: Application) -> None:
    """A RoleBinding grants a ClusterRole only within its namespace, and nodes are in none."""
    app.expect_success("operator")


@bug(
    """
    kind: ServiceAccount
    metadata: {name: operator}
    automountServiceAccountToken: false  # bug"""
    + operator_that_gets("/api"),
    symptom="No such file .*token",
)
def token_is_not_mounted(app: Application) -> None:
    """A hardening guide has turned off the token of a pod that needs it."""
    app.expect_success("operator")


@bug(
    """
    kind: Secret
    metadata: {name: tls}
    stringData: {key: secret}
    ---
    kind: Pod
    metadata: {name: web}
    spec:
      restartPolicy: Never
      securityContext:
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000  # fix
      volumes: [{name: tls, secret: {secretName: tls, defaultMode: 0400}}]
      containers:
        - command: [cat, /tls/key]
          volumeMounts: [{name: tls, mountPath: /tls}]
    """,
    symptom="Permission denied",
)
def secret_belongs_to_root(app: Application) -> None:
    """Only its owner may read the key, and the container runs as another user."""
    app.expect_success("web")


@bug(
    """
    kind: Pod
    metadata: {name: router}
    spec:
      restartPolicy: Never
      containers:
        - command: [ip, link, set, lo, mtu, "1400"]
          securityContext: {capabilities: {add: [CAP_NET_ADMIN]}}  # bug
          securityContext: {capabilities: {add: [NET_ADMIN]}}  # fix
    """,
    symptom="not permitted",
)
def capability_has_the_kernel_prefix(app: Application) -> None:
    """A manifest names capabilities without `CAP_`, and an unknown name is ignored."""
    app.expect_success("router")
