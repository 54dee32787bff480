"""Names that do not resolve, or resolve to the wrong address."""

from ..application import Application
from ..entry import bug

NOT_RESOLVED = "gaierror"


@bug(
    """
    kind: Pod
    metadata: {name: lookup}
    spec:
      restartPolicy: Never
      containers:
        - command: [python3, -ISc, "import socket, sys; socket.gethostbyname(sys.argv[1])"]
          args: [kubernetes]  # bug
          args: [kubernetes.default]  # fix
    """,
    symptom=NOT_RESOLVED,
)
def short_name_of_another_namespace(app: Application) -> None:
    """A Service's name alone resolves only in its own namespace."""
    app.expect_success("lookup")


@bug(
    """
    kind: Pod
    metadata: {name: lookup}
    spec:
      restartPolicy: Never
      dnsPolicy: Default  # bug
      containers:
        - command: [python3, -ISc, "import socket, sys; socket.gethostbyname(sys.argv[1])"]
          args: [kubernetes.default.svc.cluster.local]
    """,
    symptom=NOT_RESOLVED,
)
def dns_policy_default_is_not_the_default(app: Application) -> None:
    """The policy `Default` selects the node's DNS server, which knows no Services."""
    app.expect_success("lookup")


@bug(
    """
    kind: Pod
    metadata: {name: lookup}
    spec:
      restartPolicy: Never
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet  # fix
      containers:
        - command: [python3, -ISc, "import socket, sys; socket.gethostbyname(sys.argv[1])"]
          args: [kubernetes.default.svc.cluster.local]
    """,
    symptom=NOT_RESOLVED,
)
def host_network_loses_cluster_dns(app: Application) -> None:
    """A pod on the host's network uses the node's DNS server, unless it asks for the cluster's."""
    app.expect_success("lookup")


@bug(
    """
    kind: Service
    metadata: {name: db}
    spec:
      clusterIP: None
      publishNotReadyAddresses: true  # fix
    ---
    kind: StatefulSet
    metadata: {name: db}
    spec:
      serviceName: db
      template:
        spec:
          containers:
            - args: [--wait-for=db-0.db]
              readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
    """,
    symptom="not ready",
)
def member_waits_for_its_own_name(app: Application) -> None:
    """A member gets its DNS record once it is ready, but needs the record to become ready."""
    app.expect_ready("db")


@bug(
    """
    kind: Service
    metadata: {name: db}
    spec: {clusterIP: None}
    ---
    kind: Deployment
    metadata: {name: db}
    spec:
      template:
        spec:
          containers:
            - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
    ---
    kind: Service
    metadata: {name: web}
    ---
    kind: Pod
    metadata: {name: web}
    spec:
      containers:
        - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
          args: [--resolve-once]  # bug
    """,
    symptom="failed: .*(timed out|No route|refused)",
)
def client_caches_a_pod_ip_forever(app: Application) -> None:
    """The client resolves a headless Service once, and keeps the address of a replaced pod."""
    app.expect_ready("db")
    app.wait_serving("web")
    app.wait_until(lambda: app.request("web", "/db") == "web")
    app.delete_pod("db")
    app.expect_ready("db")
    app.expect_response("web", "/db")


@bug(
    """
    kind: Service
    metadata: {name: replica}
    ---
    kind: Pod
    metadata: {name: primary}
    spec:
      restartPolicy: Never
      containers:
        - command:
            - python3
            - -ISc
            - |
              import socket, sys
              if socket.gethostbyname(sys.argv[1]).startswith("127."):
                  sys.exit("cannot replicate to myself")
          args: [localhost]  # bug
          args: [replica]  # fix
    """,
    symptom="cannot replicate to myself",
)
def peer_is_still_localhost(app: Application) -> None:
    """A setting from the developer's machine names the peer, but localhost is the pod itself."""
    app.expect_success("primary")
