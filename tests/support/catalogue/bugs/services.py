"""Services that do not lead to their pods."""

import time

from ..application import Application
from ..entry import EARLY_ACCEPT, bug


@bug(
    """
    kind: Service
    metadata: {name: db}
    spec:
      ports:
        - port: 8080
          targetPort: 5432  # bug
    ---
    kind: Pod
    metadata: {name: db}
    spec:
      containers:
        - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
    """,
    symptom="refused",
    limit=EARLY_ACCEPT,
)
def port_check_of_a_wrong_target_port(app: Application) -> None:
    """Nothing listens at the target port, which a check with `nc -z` must notice."""
    app.expect_ready("db")
    app.expect_soon(lambda: app.check_port("db"))


@bug(
    """
    kind: Service
    metadata: {name: web}
    ---
    kind: Pod
    metadata: {name: web}
    spec:
      containers:
        - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
    ---
    kind: EndpointSlice
    metadata: {name: old-server, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: "", port: 8080}]
    endpoints:
      - addresses: [$UNUSED_IP]
        conditions: {ready: false, serving: false}  # fix
    """,
    symptom="requests failed: .*(timed out|No route)",
    limit=EARLY_ACCEPT,
)
def endpoint_is_silent(app: Application) -> None:
    """An EndpointSlice that is maintained by hand still lists a server that was switched off."""
    app.wait_serving("web")
    with app.expect_no_failed_request("web"):
        time.sleep(5)


@bug(
    """
    kind: Service
    metadata: {name: web}
    spec:
      selector: {run: web}  # bug
      selector: {app: web}  # fix
    ---
    kind: Pod
    metadata: {name: web}
    spec:
      containers:
        - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
    """,
    symptom="refused|timed out",
)
def selector_matches_no_pod(app: Application) -> None:
    """The Service has no endpoints. Linux limits the rate of kube-proxy's refusals."""
    app.expect_ready("web")
    app.expect_response("web")


@bug(
    """
    kind: Service
    metadata: {name: web}
    ---
    kind: Pod
    metadata: {name: web}
    spec:
      containers:
        - args: [--address=127.0.0.1]  # bug
        - args: [--address=0.0.0.0]  # fix
          readinessProbe:
            exec: {command: [busybox, nc, 127.0.0.1, "8080", -e, busybox, "true"]}
            periodSeconds: 5
            timeoutSeconds: 30
    """,
    symptom="refused",
    limit=EARLY_ACCEPT,
)
def server_listens_on_localhost(app: Application) -> None:
    """The server responds inside its pod, and so to its probe, but to nobody else."""
    app.expect_ready("web")
    app.expect_response("web")


@bug(
    """
    kind: Service
    metadata: {name: redis}
    ---
    kind: Pod
    metadata: {name: worker}
    spec:
      restartPolicy: Never
      enableServiceLinks: false  # fix
      containers:
        - command: [python3, -ISc, "import os; int(os.environ.get('REDIS_PORT', 6379))"]
    """,
    symptom="invalid literal .*tcp://",
)
def service_variable_replaces_a_setting(app: Application) -> None:
    """The Service `redis` sets REDIS_PORT to a URL, where the program expects a number."""
    app.expect_success("worker")
