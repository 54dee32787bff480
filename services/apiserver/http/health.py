"""The health endpoints /livez, /readyz and /healthz.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/server/healthz/healthz.go.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping

from pybernetes.component.metrics import exposition, labelled
from pybernetes.formats.healthz import format_check, format_checks
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError

from ..storage.cache import Caches
from ..wire.messages import TEXT_TYPE, Request, Response

TIMEOUT_S = 2.0
"""The time for the store to respond, and then for the caches to reach its revision."""

_HEADERS = (("Cache-Control", "no-cache, private"), ("X-Content-Type-Options", "nosniff"))
_STORE_CHECKS = ("etcd", "etcd-readiness")
_POST_START_HOOKS = """
    start-apiserver-admission-initializer generic-apiserver-start-informers storage-readiness
    priority-and-fairness-config-consumer priority-and-fairness-filter
    start-apiextensions-informers start-apiextensions-controllers crd-informer-synced
    start-system-namespaces-controller start-cluster-authentication-info-controller
    start-service-ip-repair-controllers rbac/bootstrap-roles
    scheduling/bootstrap-system-priority-classes bootstrap-controller
    start-kube-aggregator-informers apiservice-status-local-available-controller
    apiservice-status-remote-available-controller apiservice-registration-controller
    kube-apiserver-autoregistration apiservice-openapi-controller
"""
_STARTUP_CHECKS = (
    *(f"poststarthook/{hook}" for hook in _POST_START_HOOKS.split()),
    "autoregister-completion",
)
"""The checks for kube-apiserver's startup steps, which tools wait for by name.

Unlike in Kubernetes, they always pass, because this server listens only once its caches are filled
and the system objects exist.
"""
CHECKS: Mapping[str, tuple[str, ...]] = {
    "livez": ("ping", "log", "etcd", *_STARTUP_CHECKS),
    "healthz": ("ping", "log", "etcd", *_STARTUP_CHECKS),
    "readyz": (
        "ping",
        "log",
        "etcd",
        "etcd-readiness",
        "informer-sync",
        *_STARTUP_CHECKS,
        "shutdown",
    ),
}
"""The checks of each endpoint, in order."""
_KMS_CHECK = "kms-providers"

log = get_logger("health")


class Health:
    """Runs the health checks and formats their results."""

    def __init__(
        self,
        store_revision: Callable[[], Awaitable[int]],
        wait_for_cache: Callable[[int, float], Awaitable[bool]],
        kms_problem: Callable[[], Awaitable[str]] | None = None,
    ) -> None:
        """Take the functions that probe the storage.

        `store_revision()` asks the store for its current revision. `wait_for_cache(revision,
        timeout_s)` returns whether the watch caches reach that revision in time. With
        `kms_problem`, which returns why a KMS plugin is unhealthy, there is a further check.
        """
        self.checks = dict(CHECKS)
        """The checks of each endpoint."""
        if kms_problem is not None:
            for endpoint in ("healthz", "readyz"):  # not livez: a restart would repair no plugin
                self.checks[endpoint] += (_KMS_CHECK,)
        self._kms_problem = kms_problem
        self._store_revision = store_revision
        self._wait_for_cache = wait_for_cache
        self._is_stopping = False
        self._result_counts: Counter[tuple[str, str, str]] = Counter()
        """How often a scrape has seen each result, by check, endpoint and status."""

    @classmethod
    def of(cls, caches: Caches, kms_problem: Callable[[], Awaitable[str]] | None) -> Health:
        """Return the health of a server with these caches."""
        return cls(caches.barrier.revision, caches.wait_for, kms_problem)

    def stop(self) -> None:
        """Fail readiness, so that load balancers stop sending requests."""
        self._is_stopping = True

    async def respond(self, path: str, request: Request) -> Response | None:
        """Serve `livez`, `readyz/etcd` and so on; None if there is no such check."""
        endpoint, _, check = path.strip("/").partition("/")
        names = self.checks[endpoint]
        if check:
            return await self._respond_to_check(check) if check in names else None
        excluded = [name for name in request.query.all("exclude") if name]
        problems = await self._run_checks([name for name in names if name not in excluded])
        if problems:
            log.warning("health check failed", endpoint=endpoint, **problems)
        checks = {name: problems.get(name, "") for name in names}
        return _text_response(
            *format_checks(endpoint, checks, excluded, verbose="verbose" in request.query)
        )

    async def slis(self) -> bytes:
        """Return `/metrics/slis`: the state of each check, and counts of its results.

        Unlike in Kubernetes, each scrape runs the checks itself, and only these runs are counted.
        """
        problems = await self._run_checks(list(self.checks["readyz"]))
        # Each sample is its label values and 1 or 0, such as `(("etcd", "readyz"), 1)`.
        states = [
            ((name, endpoint), int(name not in problems))
            for endpoint, names in self.checks.items()
            for name in names
        ]
        self._result_counts.update(
            (*labels, "success" if is_up else "error") for labels, is_up in states
        )
        label_names = ("name", "type")
        results = self._result_counts.items()
        return exposition(
            [
                labelled("kubernetes_healthcheck", "1 if a check passes.", label_names, states),
                labelled(
                    "kubernetes_healthchecks_total",
                    "Results of checks.",
                    (*label_names, "status"),
                    results,
                ),
            ]
        )

    async def _respond_to_check(self, check: str) -> Response:
        problems = await self._run_checks([check])
        return _text_response(*format_check(problems.get(check, "")))

    async def _run_checks(self, checks: list[str]) -> dict[str, str]:
        """Return the failure messages by check name.

        Only the checks of the store and of KMS, `informer-sync` and `shutdown` can fail.
        """
        problems: dict[str, str] = {}
        if any(name in _STORE_CHECKS or name == "informer-sync" for name in checks):
            problems = await self._check_storage(includes_cache="informer-sync" in checks)
        if self._kms_problem and _KMS_CHECK in checks and (problem := await self._kms_problem()):
            problems[_KMS_CHECK] = problem
        if self._is_stopping:
            problems["shutdown"] = "process is shutting down"
        return {name: problems[name] for name in checks if name in problems}

    async def _check_storage(self, *, includes_cache: bool) -> dict[str, str]:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                revision = await self._store_revision()
        except TimeoutError:
            return dict.fromkeys(_STORE_CHECKS, f"the store did not respond within {TIMEOUT_S:g} s")
        except ApiError as error:
            return dict.fromkeys(_STORE_CHECKS, error.message)
        if includes_cache and not await self._wait_for_cache(revision, TIMEOUT_S):
            return {
                "informer-sync": f"the watch cache is more than {TIMEOUT_S:g} s behind the store"
            }
        return {}


def _text_response(status: int, text: str) -> Response:
    return Response(status, text.encode(), TEXT_TYPE, _HEADERS)
