"""What happens when a pod is stopped."""

from ..application import Application, Failure
from ..entry import bug

ROLLOUTS = 3
"""A rollout can be lucky, so the test tries several."""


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
          terminationGracePeriodSeconds: 30
          containers:
            - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 30}
              lifecycle: {preStop: {sleep: {seconds: 15}}}  # fix
    """,
    symptom="requests failed",
)
def rollout_without_prestop_hook(app: Application) -> None:
    """The server exits on SIGTERM, before the Service has stopped sending requests to it."""
    app.wait_serving("web", replicas=2)
    for _ in range(ROLLOUTS):
        with app.expect_no_failed_request("web", interval_s=0.05):
            app.roll_out("web")
            app.wait_serving("web", replicas=2)


@bug(
    """
    kind: Service
    metadata: {name: web}
    ---
    kind: Deployment
    metadata: {name: web}
    spec:
      strategy: {type: Recreate}  # bug
      template:
        spec:
          terminationGracePeriodSeconds: 30
          containers:
            - args: [--start-s=3]
              readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
              lifecycle: {preStop: {sleep: {seconds: 15}}}
    """,
    symptom="requests failed",
)
def recreate_strategy_causes_downtime(app: Application) -> None:
    """The old pod is gone before the new one starts."""
    app.wait_serving("web")
    with app.expect_no_failed_request("web"):
        app.roll_out("web")
        app.wait_serving("web")


@bug(
    """
    kind: Service
    metadata: {name: web}
    ---
    kind: Pod
    metadata: {name: web}
    spec:
      terminationGracePeriodSeconds: 60
      containers:
        - readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
          args: [--on-sigterm=drain]  # fix
    """,
    symptom="no response|reset",
)
def exit_drops_requests_in_flight(app: Application) -> None:
    """The server exits on SIGTERM without finishing the requests that it has accepted."""
    app.wait_serving("web")
    app.begin_slow_request("web")
    app.wait_until(lambda: app.request("web", "/is-busy") == "True")
    app.delete_pod("web")
    if (outcome := app.finish_slow_request("web")) != "web":
        raise Failure(outcome)


@bug(
    """
    kind: Pod
    metadata: {name: web}
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
          command: [sh, -c, "web; echo stopped"]  # bug
          command: [sh, -c, "exec web"]  # fix
    """,
    symptom="exit code 137",
)
def shell_swallows_sigterm(app: Application) -> None:
    """A start script stays PID 1, and does not pass SIGTERM on to the server."""
    app.expect_ready("web")
    app.expect_clean_shutdown("web")


@bug(
    """
    kind: Pod
    metadata: {name: web}
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
          args: [--on-sigterm=nothing]  # bug
    """,
    symptom="exit code 137",
)
def pid_one_has_no_signal_handler(app: Application) -> None:
    """SIGTERM would end any other process without a handler, but PID 1 ignores it."""
    app.expect_ready("web")
    app.expect_clean_shutdown("web")


@bug(
    """
    kind: Pod
    metadata: {name: web}
    spec:
      terminationGracePeriodSeconds: 2  # bug
      terminationGracePeriodSeconds: 60  # fix
      containers:
        - args: [--stop-s=12]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
    """,
    symptom="exit code 137",
)
def cleanup_outlasts_the_grace_period(app: Application) -> None:
    """The server is killed while it saves its state."""
    app.expect_ready("web")
    app.expect_clean_shutdown("web")


@bug(
    """
    kind: Pod
    metadata: {name: web}
    spec:
      terminationGracePeriodSeconds: 12  # bug
      terminationGracePeriodSeconds: 60  # fix
      containers:
        - args: [--stop-s=10]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
          lifecycle: {preStop: {sleep: {seconds: 11}}}
    """,
    symptom="exit code 137",
)
def prestop_hook_uses_up_the_grace_period(app: Application) -> None:
    """The grace period is long enough for the hook or for the cleanup, but they share it."""
    app.expect_ready("web")
    app.expect_clean_shutdown("web")


@bug(
    """
    kind: Job
    metadata: {name: report}
    spec:
      template:
        spec:
          restartPolicy: Never
          initContainers: [{name: sidecar, restartPolicy: Always}]  # fix
          containers:
            - command: [sh, -c, "echo done"]
            - name: sidecar  # bug
    """,
    symptom="not complete",
)
def sidecar_keeps_a_job_running(app: Application) -> None:
    """A helper that is an ordinary container keeps running when the work is done."""

    def find_problem() -> str:
        return "" if app.get("Job", "report")["status"].get("succeeded") else "not complete"

    app.expect_success("report")
    app.expect_soon(find_problem)


@bug(
    """
    kind: PodDisruptionBudget
    metadata: {name: web}
    spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
    ---
    kind: Deployment
    metadata: {name: web}
    spec:
      replicas: 2  # fix
      template: {spec: {containers: [{name: main}]}}
    """,
    symptom="disruption budget",
)
def disruption_budget_blocks_every_drain(app: Application) -> None:
    """The budget demands as many pods as there are."""
    app.expect_ready("web", app.get("Deployment", "web")["spec"]["replicas"])
    app.expect_soon(lambda: app.try_to_evict("web"))
