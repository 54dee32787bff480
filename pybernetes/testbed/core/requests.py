"""The log of an operator's API requests.

The fault proxy keeps it. Tests read it as `pyb.requests`, which also derives the RBAC rules that
the requests needed. `pybernetes explore` chooses from it the requests that it lets fail.
"""

import re
from collections import Counter, deque
from collections.abc import Iterable
from http import HTTPStatus
from typing import Final

from pybernetes.machinery.errors import qualified
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

WRITE_VERBS: Final = ("create", "update", "patch", "delete", "deletecollection")
VERBS: Final = ("get", "list", "watch", *WRITE_VERBS)
STREAM_SUBRESOURCES: Final = ("exec", "attach", "portforward")
"""The subresources that need the verb `create`, whatever the HTTP method."""
SUBRESOURCES: Final = (
    "status",
    "scale",
    "finalize",
    "eviction",
    "binding",
    "resize",
    "ephemeralcontainers",
    "approval",
    "token",
    "log",
    "proxy",
    *STREAM_SUBRESOURCES,
)

RANDOM_SUFFIX: Final = "?????"
"""The pattern for the suffix that the API server appends to a `generateName`."""

REQUESTS_MAX: Final = 20_000
"""The requests that a log keeps: about 10 MB."""
COUNTERS_MAX: Final = 100_000
"""The size limit of each of a log's tables.

At the limit, occurrences are counted from 1 again, and further claims and RBAC verbs are not
recorded.
"""
SUMMARY_MAX: Final = 20
"""How many distinct requests `summary` lists."""

HEARTBEAT_RESOURCES: Final = ("leases", "kopfpeerings", "clusterkopfpeerings")
"""The resources that an idle operator keeps writing, for leader election."""
ELECTION_S_MAX: Final = 300
"""The longest duration of a leader's Lease; OpenShift's operators use up to 270 s."""


@dataclass(frozen=True, slots=True)
class Request:
    """One request and its outcome."""

    verb: str
    """The API verb, as in RBAC; for a path such as `/version`, the lower-case HTTP method."""
    group: str = ""
    resource: str = ""
    """The plural; empty for a path that names no resource."""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    """The object's name, also for a create; the path if there is no resource."""
    occurrence: int = 1
    """Counts the requests with this verb, resource, namespace and `stable_name`, from 1."""
    code: int = 0
    """The HTTP status, also of a response that was lost; 0 if there was none."""
    message: str = ""
    """The error message."""
    is_write: bool = False
    """False for reads, and for dry runs, access reviews and streams, which store nothing."""
    changed: bool = False
    """Whether a write succeeded and was not a no-op."""
    fault: str = ""
    """The action of the fault that hit this request."""
    time: float = 0.0
    """When the request arrived, by `time.monotonic`."""
    generate_name: str = ""
    """The prefix, if the API server generated the name."""
    allows_stale: bool = False
    """Whether this is an informer's first list, which may return old objects.

    That is a list with `resourceVersion=0`, or a streaming list, from which client-go falls back to
    such a list.
    """
    is_conditional: bool = False
    """Whether this is an update or a patch that has a resourceVersion, and so can conflict."""

    @property
    def stable_name(self) -> str:
        """The name as a pattern that is the same in every run: `web-?????` for `web-x7k2p`."""
        return self.generate_name + RANDOM_SUFFIX if self.generate_name else self.name

    @property
    def full_name(self) -> str:
        """The namespace and the name, as far as there are any: `default/web`."""
        return "/".join(filter(None, (self.namespace, self.name)))

    @property
    def target(self) -> str:
        """The resource as faults name it: `secrets`, `deployments.apps/status`."""
        subresource = f"/{self.subresource}" if self.subresource else ""
        return qualified(self.group, self.resource) + subresource

    @property
    def is_heartbeat(self) -> bool:
        """Whether it belongs to leader election, which continues in an idle operator."""
        return self.resource in HEARTBEAT_RESOURCES

    def __str__(self) -> str:
        text = " ".join(filter(None, (self.verb, self.target, self.full_name)))
        outcome = f"{self.code or 'no response'} {self.message}".rstrip()
        return f"{text}: {outcome}" + (f" [{self.fault}]" if self.fault else "")


class RequestLog:
    """The most recent requests, in the order in which their responses began."""

    def __init__(self, size_max: int = REQUESTS_MAX) -> None:
        self.requests: deque[Request] = deque(maxlen=size_max)
        self.total = 0
        """The number of requests since `clear`, including those that no longer fit."""
        self.revisions: dict[str, int] = {}
        """The highest resourceVersion seen, by API group: an aggregated API has its own."""
        self.claims: dict[tuple[str, str, str], Request] = {}
        """The "claims": writes that would block others after the operator has exited.

        A claim is a write for leader election, or the creation of a webhook configuration. The
        test's teardown uses them to clean up, so `clear` keeps them. The key is the resource,
        namespace and name.
        """
        self._early_claims: set[tuple[str, str]] = set()
        """The namespace and name of each claim made before a process listed or watched."""
        self._occurrence_counts: Counter[tuple[str, ...]] = Counter()
        """The occurrences by verb, target, namespace and name."""
        self._rbac_verbs: dict[tuple[str, str], set[str]] = {}
        """The RBAC verbs that were needed, by API group and resource."""

    def count(self, request: Request) -> tuple[int, int]:
        """Count an arriving request, and return two candidates for its `occurrence`.

        The first counts the exact name (`web-x7k2p`), and the second the pattern (`web-?????`). The
        caller chooses later, because only the response may show that the name was generated.
        """
        if len(self._occurrence_counts) >= COUNTERS_MAX:
            self._occurrence_counts.clear()
        scope = (request.verb, request.target, request.namespace)
        by_name = (*scope, request.name)
        by_prefix = (*scope, request.name[: -len(RANDOM_SUFFIX)] + RANDOM_SUFFIX)
        self._occurrence_counts.update({by_name, by_prefix})  # a set, since the two can be equal
        return self._occurrence_counts[by_name], self._occurrence_counts[by_prefix]

    def note_revision(self, request: Request, revision: int) -> None:
        """Note a resourceVersion in a response or a watch event."""
        if revision > self.revisions.get(request.group, 0):
            self.revisions[request.group] = revision

    def append(self, request: Request, *, is_starting: bool = False) -> None:
        """Record a request with its outcome.

        `is_starting` says that the operator's process has not listed or watched anything yet.
        """
        self.requests.append(request)
        self.total += 1
        has_created = request.code == HTTPStatus.CREATED
        is_webhook = has_created and request.resource.endswith("webhookconfigurations")
        is_claim = request.changed and (request.is_heartbeat or is_webhook)
        if is_claim and len(self.claims) < COUNTERS_MAX:
            self.claims[request.target, request.namespace, request.name] = request
            if is_starting:
                self._early_claims.add((request.namespace, request.name))
        if request.resource and request.verb and len(self._rbac_verbs) < COUNTERS_MAX:
            resource = "/".join(filter(None, (request.resource, request.subresource)))
            verbs = self._rbac_verbs.setdefault((request.group, resource), set())
            verbs.add(request.verb)
            if has_created or request.subresource in STREAM_SUBRESOURCES:  # an apply can create too
                verbs.add("create")

    def is_leader_election(self, lease: Json, process_names: Iterable[str]) -> bool:
        """Return whether a Lease that the operator wrote elects a leader, and is not a lock.

        A held Lease counts as an election in two cases: the process took it before its first list
        or watch, or it has a short duration and its holder identifies a process.
        """
        metadata = lease["metadata"]
        spec = lease.get("spec") or {}
        holder = spec.get("holderIdentity") or ""
        any_name = "|".join(map(re.escape, filter(None, process_names)))
        # This matches `NAME`, `NAME-suffix`, `NAME_suffix` and `anything_UUID`.
        holder_is_a_process = re.fullmatch(rf"({any_name})([-_].*)?|.*_[-0-9a-f]{{36}}", holder)
        is_brief = (spec.get("leaseDurationSeconds") or 0) <= ELECTION_S_MAX
        is_early = (metadata["namespace"], metadata["name"]) in self._early_claims
        return bool(holder) and (is_early or (is_brief and bool(holder_is_a_process)))

    def clear(self) -> None:
        """Forget all requests, and count occurrences from 1 again."""
        self.requests.clear()
        self.total = 0
        self._occurrence_counts.clear()
        self._rbac_verbs.clear()

    def rules(self) -> list[Json]:
        """Return the RBAC rules that allow the requests for resources: one rule per resource."""
        return [
            {"apiGroups": [group], "resources": [resource], "verbs": sorted(verbs, key=VERBS.index)}
            for (group, resource), verbs in sorted(self._rbac_verbs.items())
        ]


def summary(requests: Iterable[Request], *, with_names: bool = False) -> str:
    """Return the distinct verbs with their resources or objects, for an error message."""
    texts = (
        f"{request.verb} {request.full_name if with_names else request.target}".rstrip()
        for request in requests
        if request.resource
    )
    distinct_texts = list(dict.fromkeys(texts))
    if not distinct_texts:
        return "none"
    more = ", ..." if len(distinct_texts) > SUMMARY_MAX else ""
    return ", ".join(distinct_texts[:SUMMARY_MAX]) + more
