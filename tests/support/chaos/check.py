"""The invariants of ARCHITECTURE.md, as pure functions from a history to its violations."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import pairwise

from pybernetes.contracts import auto_rollback
from pybernetes.machinery import conditions
from pybernetes.machinery.resource import Json

from .history import History, State
from .workload import MIGRATION, NEVER_READY, RELEASED, applies, release_of

TERMINAL = ("Succeeded", "Failed")
INDEX = "batch.kubernetes.io/job-completion-index"


def acknowledged_writes_stay(history: History) -> Iterator[str]:
    """Check I1: acknowledged writes are never lost, and revisions only increase."""
    for name in history.stale_reads:
        yield f"ConfigMap {name} was not found right after its create"
    for write in history.writes:
        if write.revision <= write.floor:
            yield f"ConfigMap {write.name} got revision {write.revision} after {write.floor}"
    if history.last.objects:
        stored = {each["metadata"]["name"] for each in _of(history.last, "ConfigMap")}
        yield from (f"ConfigMap {x.name} is lost" for x in history.writes if x.name not in stored)
    if history.last.guestbook is not None:
        for entry in sorted(set(history.entries) - set(history.last.guestbook)):
            yield f"guestbook entry {entry} is lost"


def watches_are_complete(history: History) -> Iterator[str]:
    """Check I2: a watch delivers every revision exactly once and in order."""
    for log in (*history.configmaps, *history.pods):
        for before, after in pairwise((log.start, *log.revisions)):
            if after <= before:
                yield f"a watch delivered revision {after} after {before}"
    for log in history.configmaps:
        delivered = set(log.revisions)
        for write in history.writes:
            if log.start < write.revision <= log.end and write.revision not in delivered:
                yield f"a watch skipped revision {write.revision} (ConfigMap {write.name})"


def one_leader_per_term(history: History) -> Iterator[str]:
    """Check I3: each Raft term has at most one leader."""
    for term, leaders in sorted(history.leaders.items()):
        if len(leaders) > 1:
            yield f"term {term} had {len(leaders)} leaders"


def node_name_is_written_once(history: History) -> Iterator[str]:
    """Check I4: a pod's `nodeName` is written once."""
    for name, old, new in _changes(history, lambda pod: pod["spec"].get("nodeName", "")):
        if old:
            yield f"pod {name} moved from {old} to {new or 'no node'}"


def containers_run_once(history: History) -> Iterator[str]:
    """Check I5: no two running containers have the same pod UID and name, under any fault."""
    for event, uid in history.witnessed:
        if event == "container-twice":
            yield f"two containers of pod {uid} ran at the same time"


def ordinals_run_once(history: History) -> Iterator[str]:
    """Check I6: a StatefulSet ordinal never has two running pods, unless one was abandoned."""
    for event, subject in history.witnessed:
        if event != "ordinal-twice":
            continue
        _name, *uids = subject.split()
        if history.abandoned.isdisjoint(uids):
            yield f"two pods ran at the same time: {subject}"


def nothing_is_orphaned(history: History) -> Iterator[str]:
    """Check I7: every container has a pod, and no object has a deleted owner."""
    state = history.last
    uids = {each["metadata"]["uid"] for each in state.objects}
    for uid in sorted(state.containers - uids):
        yield f"a container of the deleted pod {uid} runs"
    for each in state.objects:
        for owner in each["metadata"].get("ownerReferences", ()):
            if owner["uid"] not in uids:
                yield f"{_name(each)} outlives its owner {owner['kind']} {owner['name']}"


def everything_converges(history: History) -> Iterator[str]:
    """Check I8: the cluster converges once faults stop."""
    state = history.last
    yield from (f"waiting for {each}" for each in state.unready)
    for each in state.objects:
        if "deletionTimestamp" in each["metadata"]:
            yield f"{_name(each)} is still terminating"
        elif not (is_settled(each) or (state.allows_job_backoff and _has_failed_pods(each))):
            yield f"{_name(each)} has not converged: {_summary(each)}"
    newest = max((each.revision for each in history.writes), default=0)
    if history.configmaps and history.configmaps[-1].end < newest:
        yield f"a watch is at revision {history.configmaps[-1].end}, not yet at {newest}"


def only_ready_endpoints_get_traffic(history: History) -> Iterator[str]:
    """Check I9: the proxy sends traffic only to ready endpoints."""
    if NEVER_READY in history.versions:
        yield "a request reached a pod that was never ready"


def replicas_agree(history: History) -> Iterator[str]:
    """Check I10: all store members have the same hash at the same revision."""
    if len(set(history.last.hashes.values())) > 1:
        yield f"compacted revisions and hashes differ: {history.last.hashes}"


def work_succeeds_once(history: History) -> Iterator[str]:
    """Check I11: no Job index succeeds twice, and no `restartPolicy: Never` container restarts."""
    succeeded: dict[tuple[str, str], set[str]] = {}
    for pod in _pod_states(history):
        meta = pod["metadata"]
        if pod["status"].get("phase") != "Succeeded":
            continue
        if meta["name"].startswith(MIGRATION) and "deletionTimestamp" not in meta:
            yield f"pod {meta['name']} succeeded although a reboot interrupted it"
        if INDEX in meta.get("annotations", {}):
            index = meta["labels"]["job-name"], meta["annotations"][INDEX]
            succeeded.setdefault(index, set()).add(meta["name"])
    for (job, number), pods in sorted(succeeded.items()):
        if len(pods) > 1:
            yield f"index {number} of Job {job} succeeded in pods {', '.join(sorted(pods))}"
    starts = Counter(uid for event, uid in history.witnessed if event == "task")
    for uid, count in starts.items():
        if count > 1:
            yield f"pod {uid} with restartPolicy Never was started {count} times"


def terminal_phases_are_final(history: History) -> Iterator[str]:
    """Check I12: the pod phases Succeeded and Failed are final."""
    for name, old, new in _changes(history, lambda pod: pod["status"].get("phase", "")):
        if old in TERMINAL:
            yield f"pod {name} went from {old} to {new}"


def down_leaves_nothing(history: History) -> Iterator[str]:
    """Check I13: `down` leaks no process, interface, route or mount."""
    yield from (f"left after down: {each[:200]!r}" for each in history.leftovers)


def bad_releases_are_rolled_back_once(history: History) -> Iterator[str]:
    """Check I14: each apply of a bad release is rolled back once; I8 reports one that is not."""
    for log in history.deployments:
        for each in (*log.listed, *log.events):
            if each["metadata"]["name"] == RELEASED and (surplus := _surplus_rollbacks(each)) > 0:
                yield f"{surplus} rollbacks too many after {applies(each)} applies"
                return


def traffic_outlasts_a_stalled_disk(history: History) -> Iterator[str]:
    """Check I15: Services and DNS answer while the disk is stalled."""
    for request in history.stall_requests:
        if request.error:
            yield f"a request failed during a stall of the disk: {request.error}"


def _surplus_rollbacks(released: Json) -> int:
    state = auto_rollback.state_of(released["metadata"]["annotations"])
    return state.rollbacks - applies(released)


def _is_rolled_back(released: Json) -> bool:
    """Return whether the last apply has been rolled back, and the status says so."""
    is_reported = conditions.is_true(released["status"].get("conditions"), "RolledBack")
    is_replaced = not release_of(released) and _surplus_rollbacks(released) >= 0
    return not applies(released) or (is_reported and is_replaced)


CHECKERS: dict[str, Callable[[History], Iterator[str]]] = {
    "I1": acknowledged_writes_stay,
    "I2": watches_are_complete,
    "I3": one_leader_per_term,
    "I4": node_name_is_written_once,
    "I5": containers_run_once,
    "I6": ordinals_run_once,
    "I7": nothing_is_orphaned,
    "I8": everything_converges,
    "I9": only_ready_endpoints_get_traffic,
    "I10": replicas_agree,
    "I11": work_succeeds_once,
    "I12": terminal_phases_are_final,
    "I13": down_leaves_nothing,
    "I14": bad_releases_are_rolled_back_once,
    "I15": traffic_outlasts_a_stalled_disk,
}
EVENTUAL = ("I7", "I8", "I10")
"""These invariants may be violated until the cluster has converged."""


def violations(history: History, invariants: Iterable[str] = CHECKERS) -> dict[str, list[str]]:
    """Return the violations of each invariant that has any."""
    by_invariant = {name: list(CHECKERS[name](history)) for name in invariants}
    return {name: texts for name, texts in by_invariant.items() if texts}


def is_settled(obj: Json) -> bool:
    """Return whether a node is Ready and untainted, a Job complete, or a workload rolled out."""
    spec = obj.get("spec", {})
    status = obj.get("status", {})
    true_conditions = {x["type"] for x in status.get("conditions", ()) if x["status"] == "True"}
    if obj["kind"] == "Node":
        return "Ready" in true_conditions and not spec.get("taints")
    if obj["kind"] == "Job":
        return "Complete" in true_conditions
    if obj["kind"] not in ("Deployment", "StatefulSet"):
        return True
    if obj["metadata"]["name"] == RELEASED and not _is_rolled_back(obj):
        return False
    counts = ["replicas", "updatedReplicas"]
    if obj["metadata"]["name"] != NEVER_READY:
        counts.append("availableReplicas")
    return status.get("observedGeneration") == obj["metadata"]["generation"] and all(
        status.get(name) == spec["replicas"] for name in counts
    )


def _has_failed_pods(obj: Json) -> bool:
    return obj["kind"] == "Job" and bool(obj.get("status", {}).get("failed"))


def _of(state: State, kind: str) -> Iterator[Json]:
    return (each for each in state.objects if each["kind"] == kind)


def _name(obj: Json) -> str:
    return f"{obj['kind']} {obj['metadata']['name']}"


def _summary(obj: Json) -> str:
    counts = {name: x for name, x in obj.get("status", {}).items() if isinstance(x, int)}
    return str(counts or obj.get("spec", {}).get("taints", ""))


def _pod_states(history: History) -> Iterator[Json]:
    for log in history.pods:
        yield from log.listed
        yield from log.events


def _changes(history: History, value: Callable[[Json], str]) -> Iterator[tuple[str, str, str]]:
    """Yield a pod's name, the old and the new value, for each change of a value."""
    last_values: dict[str, str] = {}
    for pod in _pod_states(history):
        uid = pod["metadata"]["uid"]
        new = value(pod)
        if last_values.setdefault(uid, new) != new:
            yield pod["metadata"]["name"], last_values[uid], new
            last_values[uid] = new
