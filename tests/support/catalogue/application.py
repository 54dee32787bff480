"""What a check can do with a deployed application.

The methods named `expect_...` raise `Failure`, which is the user's test failing. Any other
exception is a fault of the catalogue or of the cluster.

No verdict depends on how fast pods start. A time limit begins only once they run, and is far
longer than a twin needs.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from string import Template
from typing import Any

from . import manifests, pod_states
from .manifests import Json
from .session import ApiError, Session

CLIENT = "/api/v1/namespaces/default/pods/client:8080/proxy"
"""The path of `programs/client.py`, which serves all applications of a cluster."""
FAILED = "failed: "
POLL_S = 0.5
PATIENCE_S = 30
"""How long a test waits for something that normally takes a second or two."""
NOT_READY_S = 40
"""How long a pod may be unschedulable, or run without being ready."""
STUCK_S = 240
"""How long anything may take."""


class Failure(Exception):
    """The user's test has failed."""


class Application:
    """One variant of an entry, in a namespace of its own on one cluster.

    `variables` are replaced in manifests, as `$NAMESPACE` is.
    """

    def __init__(
        self, session: Session, namespace: str, variables: Mapping[str, str], *, is_fixed: bool
    ) -> None:
        self._session = session
        self._namespace = namespace
        self._variables = {**variables, "NAMESPACE": namespace}
        self._is_fixed = is_fixed

    # Objects.

    def create_namespace(self) -> None:
        """Create the namespace, and wait for the objects that each pod needs."""
        namespace = {"metadata": {"name": self._namespace}}
        self._session.request("POST", self._path("Namespace"), namespace)
        self.wait_until(lambda: self.objects("ServiceAccount") and self.objects("ConfigMap"))

    def create(self, text: str) -> None:
        for tree in self._parse(text):
            manifests.complete(tree)
            self._session.request("POST", self._path(tree["kind"]), tree)
            if tree["kind"] == "ResourceQuota":  # it takes effect once it has a status
                self.wait_until(
                    lambda: self.objects("ResourceQuota")[0].get("status", {}).get("used")
                )

    def close(self) -> None:
        """Delete what runs, but keep the events."""
        for kind in ("Deployment", "StatefulSet", "Job", "Pod"):
            self._session.request("DELETE", f"{self._path(kind)}?propagationPolicy=Background")

    def patch(self, text: str) -> None:
        """Merge each manifest into its object."""
        for tree in self._parse(text):
            self._patch(tree["kind"], tree["metadata"]["name"], tree)

    def get(self, kind: str, name: str) -> Json:
        tree: Json = self._session.request("GET", f"{self._path(kind)}/{name}")
        return tree

    def objects(self, kind: str, query: str = "") -> list[Json]:
        trees: list[Json] = self._session.request("GET", f"{self._path(kind)}?{query}")["items"]
        return trees

    def _patch(self, kind: str, name: str, change: Json) -> None:
        self._session.request("PATCH", f"{self._path(kind)}/{name}", change)

    def _parse(self, text: str) -> Iterator[Json]:
        expanded = Template(text).safe_substitute(self._variables)
        yield from manifests.parse(expanded, is_fixed=self._is_fixed)

    def _path(self, kind: str) -> str:
        return manifests.collection_path(kind, self._namespace)

    # Waiting.

    def wait_until[T](self, read: Callable[[], T | None]) -> T:
        """Return the first true value. It is not up to the application whether one comes."""
        deadline_s = time.monotonic() + STUCK_S
        while not (value := read()):
            if time.monotonic() > deadline_s:
                raise TimeoutError(f"stuck, with the pods {self._describe_pods()}")
            time.sleep(POLL_S)
        return value

    def expect_soon(self, find_problem: Callable[[], str], within_s: float = PATIENCE_S) -> None:
        """Poll until `find_problem` returns nothing."""
        deadline_s = time.monotonic() + within_s
        while True:
            is_last_attempt = time.monotonic() > deadline_s
            if not (problem := find_problem()):
                return
            if is_last_attempt:
                raise Failure(problem)
            time.sleep(POLL_S)

    def _describe_pods(self) -> str:
        return str({pod["metadata"]["name"]: pod["status"] for pod in self.objects("Pod")})

    # Pods. Each method takes the value of their label `app`.

    def pods(self, app: str) -> Iterator[Json]:
        """Yield the pods that are not terminating."""
        for pod in self.objects("Pod", f"labelSelector=app={app}"):
            if "deletionTimestamp" not in pod["metadata"]:
                yield pod

    def wait_running(self, app: str) -> None:
        self.wait_until(lambda: any(map(pod_states.is_running, self.pods(app))))

    def expect_ready(self, app: str, replicas: int = 1) -> None:
        def is_ready(pod: Json) -> bool:
            if pod["spec"]["restartPolicy"] == "Never":  # it may have been evicted already
                _require_alive(pod)
            return pod_states.is_ready(pod)

        self._expect_pods(app, replicas, is_ready)

    def expect_success(self, app: str) -> None:
        """Expect the container `main` to exit with 0."""
        self._expect_pods(app, 1, lambda pod: pod_states.termination(pod) is not None)

    def expect_healthy(self, app: str, for_s: float) -> None:
        """Expect no container to end, even with exit code 0."""
        deadline_s = time.monotonic() + for_s
        while time.monotonic() < deadline_s:
            time.sleep(POLL_S)
            self._expect_no_failure(app)
            for pod in self.pods(app):
                _require_alive(pod)

    def _expect_no_failure(self, app: str) -> None:
        self._expect_pods(app, 1, is_done=lambda _pod: True)

    def _expect_pods(self, app: str, count: int, is_done: Callable[[Json], bool]) -> None:
        blocked_since_s: dict[str, float] = {}

        def are_done() -> bool:
            pods = [*self.pods(app)]
            for pod in pods:
                if failure := pod_states.failure(pod):
                    raise Failure(failure)
                if obstacle := pod_states.obstacle(pod):
                    key = pod["metadata"]["name"] + obstacle
                    since_s = blocked_since_s.setdefault(key, time.monotonic())
                    if time.monotonic() - since_s > NOT_READY_S:
                        raise Failure(obstacle)
            return sum(map(is_done, pods)) >= count

        self.wait_until(are_done)

    def delete_pod(self, app: str) -> Json:
        """Delete the only pod, and return how its container has ended."""
        (pod,) = self.pods(app)
        name = pod["metadata"]["name"]
        self._patch("Pod", name, {"metadata": {"finalizers": ["example.com/keep-status"]}})
        self._session.request("DELETE", f"{self._path('Pod')}/{name}")
        terminated = self.wait_until(lambda: pod_states.termination(self.get("Pod", name)))
        self._patch("Pod", name, {"metadata": {"finalizers": None}})
        return terminated

    def expect_clean_shutdown(self, app: str) -> None:
        terminated = self.delete_pod(app)
        if terminated["exitCode"]:
            raise Failure(pod_states.describe_termination(terminated))

    def try_to_evict(self, app: str) -> str:
        """Evict one pod as `kubectl drain` does; return why that is refused."""
        name = next(self.pods(app))["metadata"]["name"]
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        try:
            self._session.request("POST", f"{self._path('Pod')}/{name}/eviction", eviction)
        except ApiError as error:
            return str(error)
        return ""

    # Deployments.

    def scale(self, name: str, replicas: int) -> None:
        self._patch("Deployment", name, {"spec": {"replicas": replicas}})

    def roll_out(self, name: str) -> None:
        """Replace all pods, like `kubectl rollout restart` and `kubectl rollout status`."""
        annotations = {"restartedAt": str(time.time())}
        self._patch(
            "Deployment", name, {"spec": {"template": {"metadata": {"annotations": annotations}}}}
        )

        def is_complete() -> bool:
            deployment = self.get("Deployment", name)
            status = deployment["status"]
            counts = {status.get(key) for key in ("replicas", "updatedReplicas", "readyReplicas")}
            is_current = status["observedGeneration"] == deployment["metadata"]["generation"]
            return is_current and counts == {deployment["spec"]["replicas"]}

        self.wait_until(is_complete)

    # Traffic, from the client pod to a Service.

    def request(self, service: str, path: str = "/") -> str:
        """Return the response's body, or a text that starts with FAILED."""
        return str(self._ask_client("get", service, path))

    def expect_response(
        self, service: str, path: str = "/", body: str | None = None, within_s: float = PATIENCE_S
    ) -> None:
        """Retry a request until it succeeds, with this body if one is given."""

        def find_problem() -> str:
            outcome = self.request(service, path)
            if outcome.startswith(FAILED):
                return outcome
            return "" if body in (None, outcome) else f"the response is {outcome!r}"

        self.expect_soon(find_problem, within_s)

    def begin_slow_request(self, service: str) -> None:
        self._ask_client("begin", service)

    def finish_slow_request(self, service: str) -> str:
        """Return the outcome, as `request` does."""
        return str(self._ask_client("finish", service))

    def check_port(self, service: str) -> str:
        """Connect like `nc -z`; return why that fails."""
        outcome = str(self._ask_client("connect", service))
        return outcome if outcome.startswith(FAILED) else ""

    def wait_serving(self, service: str, replicas: int = 1) -> None:
        """Wait until so many pods are ready, and each has responded through the Service."""
        self.expect_ready(service, replicas)
        silent_pods = {pod["metadata"]["name"] for pod in self.pods(service)}

        def have_all_responded() -> bool:
            silent_pods.difference_update([self.request(service) for _ in silent_pods])
            return not silent_pods

        self.wait_until(have_all_responded)

    @contextmanager
    def expect_no_failed_request(self, service: str, interval_s: float = 0.2) -> Iterator[None]:
        """Send a steady stream of requests during the block."""
        self._ask_client("start", service, f"/{interval_s}")
        try:
            yield
        finally:
            outcomes = self._ask_client("stop", service)
        failures = Counter(outcome for outcome in outcomes if outcome.startswith(FAILED))
        if failures:
            causes = ", ".join(outcome.removeprefix(FAILED) for outcome in failures)
            raise Failure(f"{failures.total()} of {len(outcomes)} requests failed: {causes}")

    def _ask_client(self, verb: str, service: str, path: str = "") -> Any:
        address = self.get("Service", service)["spec"]["clusterIP"]
        return self._session.request("GET", f"{CLIENT}/{verb}/{address}{path}")


def _require_alive(pod: Json) -> None:
    """Raise Failure for a pod that has ended with exit code 0."""
    if pod["status"]["phase"] == "Succeeded":
        raise Failure("the pod has succeeded")
