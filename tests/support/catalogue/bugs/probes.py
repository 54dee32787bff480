"""Missing and wrong probes."""

import time

from .. import pod_states
from ..application import Application
from ..entry import EARLY_ACCEPT, bug


@bug(
    """
    kind: Service
    metadata: {name: web}
    spec: {selector: {tier: web}}
    ---
    kind: Pod
    metadata: {name: hung, labels: {tier: web}}
    spec:
      containers:
        - args: [--start-s=9999]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}  # fix
    ---
    kind: Deployment
    metadata: {name: web}
    spec:
      replicas: 2
      template:
        metadata: {labels: {tier: web}}
        spec:
          containers:
            - name: main
              readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}  # fix
    """,
    symptom="requests failed: .*refused",
    limit=EARLY_ACCEPT,
)
def one_replica_never_listens(app: Application) -> None:
    """Without a readiness probe, a pod that hangs at its start gets its share of the requests."""
    app.wait_running("hung")
    app.wait_serving("web", replicas=2)
    with app.expect_no_failed_request("web"):
        time.sleep(10)


@bug(
    """
    kind: Service
    metadata: {name: web}
    ---
    kind: Deployment
    metadata: {name: web}
    spec:
      template:
        spec:
          containers:
            - args: [--start-s=15]
              readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}  # fix
    """,
    symptom="requests failed: .*refused",
    limit=EARLY_ACCEPT,
)
def scale_up_without_readiness_probe(app: Application) -> None:
    """New replicas get requests while they are still starting."""
    app.wait_serving("web")
    for replicas in (2, 3):
        with app.expect_no_failed_request("web"):
            app.scale("web", replicas)
            app.wait_serving("web", replicas)


@bug(
    """
    kind: Service
    metadata: {name: web}
    ---
    kind: Deployment
    metadata: {name: web}
    spec:
      replicas: 2
      template:
        spec:
          containers:
            - name: main
              readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}  # fix
    """,
    symptom="requests failed",
)
def release_crashes_soon_after_its_start(app: Application) -> None:
    """Without a readiness probe, a rollout replaces working pods with ones that will crash."""
    app.wait_serving("web", replicas=2)
    with app.expect_no_failed_request("web"):
        app.patch("""
            kind: Deployment
            metadata: {name: web}
            spec:
              template:
                spec: {containers: [{name: main, command: [sh, -c, "sleep 15; exit 1"]}]}
        """)
        app.wait_until(lambda: any(map(pod_states.restart_count, app.pods("web"))))
        time.sleep(5)


@bug(
    """
    kind: Pod
    metadata: {name: web}
    spec:
      containers:
        - args: [--start-s=15]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
          livenessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
          startupProbe: {httpGet: {port: 8080}, periodSeconds: 2, failureThreshold: 60}  # fix
    """,
    symptom="restarted",
)
def liveness_probe_kills_a_slow_start(app: Application) -> None:
    """The liveness probe gives up before the server has started, again and again."""
    app.expect_ready("web")


@bug(
    """
    kind: Service
    metadata: {name: db}
    ---
    kind: Pod
    metadata: {name: db}
    spec:
      containers:
        - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
    ---
    kind: Pod
    metadata: {name: web}
    spec:
      containers:
        - startupProbe: {httpGet: {port: 8080, path: /db}, periodSeconds: 2, failureThreshold: 120}
          livenessProbe:
            httpGet: {port: 8080, path: /db}  # bug
            httpGet: {port: 8080}  # fix
            periodSeconds: 2
            timeoutSeconds: 30
            failureThreshold: 1
    """,
    symptom="restarted",
)
def liveness_probe_checks_the_database(app: Application) -> None:
    """An outage of the database restarts the servers that depend on it."""
    app.expect_ready("db")
    app.expect_ready("web")
    app.delete_pod("db")
    app.expect_healthy("web", for_s=30)


@bug(
    """
    kind: Pod
    metadata: {name: web}
    spec:
      containers:
        - startupProbe: {tcpSocket: {port: 8080}, periodSeconds: 2, failureThreshold: 60}
          livenessProbe:
            httpGet: {port: 8080, path: /slow-health}
            periodSeconds: 2
            timeoutSeconds: 30  # fix
            failureThreshold: 1
    """,
    symptom="restarted",
)
def probe_times_out_after_one_second(app: Application) -> None:
    """The health check takes 2 s, but a probe's default timeout is 1 s."""
    app.expect_ready("web")
    app.expect_healthy("web", for_s=25)


@bug(
    """
    kind: Pod
    metadata: {name: web}
    spec:
      containers:
        - readinessProbe:
            httpGet: {port: 80}  # bug
            httpGet: {port: 8080}  # fix
            periodSeconds: 2
            timeoutSeconds: 30
    """,
    symptom="not ready",
)
def probe_uses_the_port_of_the_service(app: Application) -> None:
    """A probe goes to the container's port, not through a Service."""
    app.expect_ready("web")
