"""Requests, limits and quotas."""

from ..application import Application
from ..entry import bug


@bug(
    """
    kind: Pod
    metadata: {name: worker}
    spec:
      restartPolicy: Never
      containers:
        - command: [python3, -ISc, "heap = b'x' * 100_000_000"]
          resources: {limits: {memory: 50Mi}}  # bug
          resources: {limits: {memory: 200Mi}}  # fix
    """,
    symptom="exit code 137",
)
def heap_exceeds_the_memory_limit(app: Application) -> None:
    """The kernel kills the container."""
    app.expect_success("worker")


@bug(
    """
    kind: Pod
    metadata: {name: worker}
    spec:
      restartPolicy: Never
      containers:
        - command:
            - python3
            - -ISc
            - |
              import sys, time
              deadline = time.monotonic() + 20
              needed = time.process_time() + 0.3
              while time.process_time() < needed:
                  if time.monotonic() > deadline:
                      sys.exit("missed the deadline")
          resources: {limits: {cpu: 10m}}  # bug
          resources: {requests: {cpu: 500m}}  # fix
    """,
    symptom="missed the deadline",
    limit="CPU limit",
)
def cpu_limit_throttles_the_work(app: Application) -> None:
    """0.3 s of work takes 30 s, however idle the node is.

    The limit is the lowest that the kernel enforces, so that the twin passes on a busy host too.
    """
    app.expect_success("worker")


@bug(
    """
    kind: Pod
    metadata: {name: web}
    spec:
      containers:
        - resources: {requests: {cpu: 5000}}  # bug
        - resources: {requests: {cpu: 50m}}  # fix
    """,
    symptom="Insufficient cpu",
)
def request_lacks_its_unit(app: Application) -> None:
    """The pod asks for cores instead of millicores, and fits on no node."""
    app.expect_ready("web")


@bug(
    """
    kind: ResourceQuota
    metadata: {name: team}
    spec: {hard: {requests.memory: 1Gi}}
    ---
    kind: Deployment
    metadata: {name: web}
    spec:
      template:
        spec:
          containers:
            - name: main
              resources: {requests: {memory: 20Mi}}  # fix
    """,
    symptom="must specify requests.memory",
)
def quota_demands_requests(app: Application) -> None:
    """The Deployment is accepted, but the quota refuses each of its pods."""

    def find_problem() -> str:
        conditions = app.get("Deployment", "web")["status"].get("conditions", ())
        messages = [condition["message"] for condition in conditions]
        return "" if any(app.pods("web")) else f"no pod: {messages}"

    app.expect_soon(find_problem)
    app.expect_ready("web")


@bug(
    """
    kind: Deployment
    metadata: {name: web}
    spec:
      replicas: 2
      template:
        spec:
          containers:
            - ports:
                - containerPort: 8080
                  hostPort: 18080  # bug
    """,
    symptom="free ports",
)
def replicas_share_a_host_port(app: Application) -> None:
    """Each node has room for only one pod with a given `hostPort`."""
    app.expect_ready("web", replicas=2)


@bug(
    """
    kind: Pod
    metadata: {name: worker}
    spec:
      restartPolicy: Never
      volumes: [{name: shm, emptyDir: {medium: Memory}}]  # fix
      containers:
        - command: [sh, -c, "dd if=/dev/zero of=/dev/shm/frames bs=1M count=70 status=none"]
          volumeMounts: [{name: shm, mountPath: /dev/shm}]  # fix
    """,
    symptom="No space left",
    limit="size limit on /dev/shm",
)
def shared_memory_is_too_small(app: Application) -> None:
    """A container's /dev/shm has 64 MiB, which browsers and databases soon fill."""
    app.expect_success("worker")


@bug(
    """
    kind: Pod
    metadata: {name: cache}
    spec:
      restartPolicy: Never
      volumes:
        - {name: cache, emptyDir: {sizeLimit: 1Mi}}  # bug
        - {name: cache, emptyDir: {sizeLimit: 100Mi}}  # fix
      containers:
        - command: [sh, -c, "dd if=/dev/zero of=/cache/file bs=1M count=5; exec web"]
          volumeMounts: [{name: cache, mountPath: /cache}]
    """,
    symptom="Evicted|exit code 137|has succeeded",
)
def cache_outgrows_its_empty_dir(app: Application) -> None:
    """The writes succeed, and the node evicts the pod later.

    If the server exits with 0 in time, a kubelet reports the pod as `Succeeded`, without a reason.
    """
    app.expect_ready("cache")
    app.expect_healthy("cache", for_s=60)
