"""Automatic rollback: the state machine of one Deployment, StatefulSet or DaemonSet.

The goal is that this feature never makes a workload less available. So a rollback is only an
attempt: the user's release is kept, and is restored if the old revision is no better.

A *revision* is the name of a ReplicaSet or ControllerRevision. The *release* is the revision of the
template that the user last wrote. Its *window* is how long it is still watched after its rollout
has completed. A revision's *digests* are hashes of the ConfigMaps and Secrets that its pods read.

For example, web-1 is good, and the user applies web-2, whose pods crash. The spec gets the template
of web-1 back. If the pods of web-1 then fail too, the rollback has not helped, and web-2 returns.

The state is stored in an annotation of the workload; `contracts/auto_rollback.py` describes its
fields.

The states are:

    STABLE       The spec has the `good` revision, or no revision is known to be good.
    TRIAL        The user's release, the `candidate`, is rolling out or is within its window.
    ROLLED BACK  The release is `rejected`. The good revision runs in its place, and is watched.

    from         when                                                     to
    STABLE       a client changes the template                            TRIAL
    TRIAL        the window passes; the candidate is now good             STABLE
    TRIAL        the candidate fails, and the good revision can run       ROLLED BACK
    ROLLED BACK  a client writes the good template (its own rollback)     STABLE
    ROLLED BACK  a client writes a new template                           TRIAL
    ROLLED BACK  a client applies the release again                    *  TRIAL
    ROLLED BACK  the good revision fails after it had `recovered`      *  TRIAL of the release
    ROLLED BACK  the good revision fails before that                      STABLE with the release

The last three need the release to be able to run. Those marked * wait for a backoff, so that
neither a GitOps tool nor a long outage causes a tight loop. The last one forgets the good revision,
and therefore happens only once.

Each transition is one conditional write of the state. If it changes the revision that should run,
it records the spec's generation, and nothing else happens until the spec has been rewritten.
The API server notices clients' writes: see its `rollbacks.py`. This module only computes the next
state. `rollback_evidence` decides what counts as a failure, and `rollback_actions` does the writes.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from msgspec.structs import replace

from pybernetes.api.apps_v1 import DaemonSet, Deployment, StatefulSet
from pybernetes.api.core_v1 import Node
from pybernetes.contracts import auto_rollback
from pybernetes.contracts.auto_rollback import Failure, Notice, Rollback, State
from pybernetes.machinery import patch, well_known
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import Patch, tree_of
from .rollback_evidence import Revision, Rollout, TimedFailure, first_failure
from .rollback_inputs import Inputs

FAILURES_MAX: Final = 10
"""How many failures of one release are counted; the backoff has reached its maximum by then."""
RECHECK_PERIOD: Final = timedelta(seconds=10)
"""Changes of nodes, ConfigMaps and admission do not requeue a workload, so it polls this often."""
STEADY_S: Final = 15
"""A pod without a readiness probe is ready between two crashes, so it must stay ready this long."""
URGENT_BACKOFF_MAX: Final = timedelta(minutes=5)
"""The longest backoff if the good revision is down, or the release's configuration has changed."""

type Workload = Deployment | StatefulSet | DaemonSet


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile, in the same terms for all kinds."""

    owner: Workload
    """The workload itself."""
    settings: Mapping[str, str]
    """The namespace's annotations, overridden by the owner's."""
    revisions: Mapping[str, Revision]
    current: str
    """The revision of the spec's template; empty until it is created."""
    desired: int
    """How many pods the workload should have."""
    nodes: Mapping[str, Node]
    is_refused: bool
    """Whether the API server refused a write of the last reconcile, or a ReplicaSet's pods."""
    inputs: Inputs
    """The objects and dry-run results that have been fetched for this reconcile."""
    now: datetime


class Step(NamedTuple):
    """The next state, and when it may change without an event."""

    state: State
    recheck: datetime | None = None


def advance(observed: Observed, state: State) -> Step:
    """Take one step of the state machine.

    Raises LookupNeeded if `observed.inputs` lacks an object or a dry run that the decision needs.
    """
    if is_rewriting(observed, state):
        return Step(state)
    if state.notice is not None and state.notice.revision != observed.current:
        state = replace(state, notice=None)
    if is_rolled_back(observed, state):
        return _watch_rollback(observed, state)
    return _watch_release(observed, state)


def is_rolled_back(observed: Observed, state: State) -> bool:
    """Whether the good revision runs in place of the user's release."""
    if not state.rejected or state.candidate or state.good not in observed.revisions:
        return False
    # The spec has the good template, or a client has applied the rejected one again.
    return observed.current == state.good or state.rejects(observed.owner.spec.template)


def desired_revision(observed: Observed, state: State) -> str:
    """Return the revision that should run."""
    if is_rolled_back(observed, state):
        return state.good
    rollback = state.last
    # The spec is unchanged since `_return_to_release`, so the release is yet to be written back.
    if rollback and rollback.generation == observed.owner.metadata.generation:
        return rollback.revision if rollback.revision in observed.revisions else observed.current
    return observed.current


def is_rewriting(observed: Observed, state: State) -> bool:
    """Whether the spec's template has yet to be rewritten after the last transition."""
    if state.last is None or state.last.generation != observed.owner.metadata.generation:
        return False
    return desired_revision(observed, state) != observed.current


def rewrite(observed: Observed, revision_name: str) -> Patch:
    """Return the patch that gives the workload a revision's template and change cause."""
    owner = observed.owner
    revision = observed.revisions[revision_name]
    change = patch.diff(tree_of(owner.spec.template), tree_of(revision.template))
    metadata = {"annotations": {well_known.CHANGE_CAUSE: revision.change_cause}}
    tree = {"metadata": metadata, "spec": {"template": change}}
    return Patch(owner, tree, manager=auto_rollback.MANAGER)


def _watch_release(observed: Observed, state: State) -> Step:
    """STABLE and TRIAL: record the good revision, and follow the spec with the candidate."""
    now = observed.now.replace(microsecond=0)
    current = observed.current
    available_revision = _fully_available_revision(observed)
    state = _update_good_revision(observed, state, available_revision)
    has_new_revision = bool(current) and current != state.good
    if not state.good or not has_new_revision:
        return Step(state)  # STABLE
    started = None if _is_paused(observed) else (state.started or now)  # a pause resets the clock
    state = replace(state, candidate=current, started=started)
    if state.completed is None and available_revision == current:
        state = replace(state, completed=now, candidate_digests=_digests(observed, current))
    return _judge_candidate(observed, state)


def _update_good_revision(observed: Observed, state: State, available_revision: str) -> State:
    """Settle which revision a rollback would restore, and end the trial of a replaced candidate."""
    current = observed.current
    # Without a good revision, the first one that is fully available becomes it.
    if state.good not in observed.revisions:
        if available_revision:
            state = _accept_as_good(observed, state, available_revision)
        else:
            state = replace(state, good="")
    if state.candidate and state.candidate != current:
        # The template changed again during the trial.
        was_available = state.completed is not None or available_revision == state.candidate
        if was_available and current != state.good and _has_run_steadily(observed, state.candidate):
            state = _accept_as_good(observed, state, state.candidate)
        state = _without_candidate(state)
    # The good revision is complete and is what the user wants, so the last rollback is history.
    if available_revision and current == state.good == available_revision:
        state = replace(state, last=None)
    return state


def _judge_candidate(observed: Observed, state: State) -> Step:
    """TRIAL: roll the candidate back if it has failed; accept it once its window has passed."""
    now = observed.now
    recheck_times = []
    if state.started is not None:
        timed_failure = _first_own_failure(
            observed,
            state.candidate,
            alternative=state.good,
            started=state.started,
            is_rollback=False,
        )
        if timed_failure is not None and timed_failure.at <= now:
            obstacle = next(_obstacles(observed, state.good), "")
            if not obstacle:
                return Step(_roll_back(observed, state, timed_failure.failure))
            state = _with_blocked_notice(state, obstacle, timed_failure.failure)
        recheck = now + RECHECK_PERIOD
        if timed_failure is not None and timed_failure.at > now:
            recheck = min(timed_failure.at, recheck)
        recheck_times.append(recheck)
    if state.completed is not None:
        window = auto_rollback.duration(observed.settings, auto_rollback.WINDOW)
        window_end = state.completed + window
        if window_end <= now:
            return Step(_accept_as_good(observed, state, state.candidate))
        recheck_times.append(window_end)
    return Step(state, min(recheck_times, default=None))


def _with_blocked_notice(state: State, obstacle: str, failure: Failure) -> State:
    """Add the notice that tells the user why there is no rollback, unless the state has it."""
    if state.notice is not None and state.notice.reason == auto_rollback.BLOCKED:
        return state
    text = f"Not rolled back to {state.good}, which cannot run: {obstacle}."
    text += f" The failure: {failure.message}"
    return replace(state, notice=Notice(state.candidate, auto_rollback.BLOCKED, text))


def _roll_back(observed: Observed, state: State, failure: Failure) -> State:
    """Return the state in which the candidate is rejected because of `failure`."""
    previous = state.last
    template = observed.owner.spec.template
    earlier_rejections = state.rejected if state.rejects(template) else ()
    good_digests_now = _digests(observed, state.good)
    failing_since = previous.since if previous else None
    rollback = Rollback(
        revision=state.candidate,
        failure=failure,
        generation=observed.owner.metadata.generation,
        restored=state.good,
        at=observed.now.replace(microsecond=0),
        since=failing_since or state.started,
        # If this release has failed before, remember whether the good revision recovered then.
        recovered=bool(earlier_rejections and previous and previous.recovered),
        digests=_digests(observed, state.candidate),
        changed=tuple(
            title
            for title, digest in state.good_digests.items()
            if good_digests_now.get(title) != digest
        ),
    )
    rejected = (*earlier_rejections, auto_rollback.fingerprint(template))[-FAILURES_MAX:]
    state = replace(_without_candidate(state), notice=None, rollbacks=state.rollbacks + 1)
    return replace(state, rejected=rejected, last=rollback)


def _watch_rollback(observed: Observed, state: State) -> Step:
    """ROLLED BACK: return to the user's release if it is asked for, or the good one fails."""
    rollback = state.last
    now = observed.now
    is_reapplied = observed.current != state.good
    if rollback is None or rollback.at is None or rollback.revision not in observed.revisions:
        # There is no release to return to, or an older version of Pybernetes wrote the record.
        return Step(replace(state, rejected=()) if is_reapplied else state)
    if _is_paused(observed):
        return Step(state)
    if not rollback.recovered and _fully_available_revision(observed, STEADY_S) == state.good:
        return Step(replace(state, last=replace(rollback, recovered=True)))
    timed_failure = _first_own_failure(
        observed, state.good, alternative=rollback.revision, started=rollback.at, is_rollback=True
    )
    good_failure = None
    if timed_failure is not None and timed_failure.at <= now:
        good_failure = timed_failure.failure
    has_good_failed = good_failure is not None
    wants_release = is_reapplied or has_good_failed
    if wants_release and _may_return_to_release(observed, state, has_good_failed=has_good_failed):
        return Step(_return_to_release(observed, state, good_failure))
    is_settled = (
        rollback.recovered
        and not is_reapplied
        and _fully_available_revision(observed) == state.good
    )
    return Step(state, None if is_settled else now + RECHECK_PERIOD)


def _may_return_to_release(observed: Observed, state: State, *, has_good_failed: bool) -> bool:
    """Whether the backoff of the rejected release has passed, and it can run."""
    rollback = state.last
    assert rollback is not None
    assert rollback.at is not None
    digests = _digests(observed, rollback.revision)
    backoff = state.backoff
    has_never_recovered = has_good_failed and not rollback.recovered
    # The release reads a ConfigMap or Secret that had no digest when it failed.
    has_new_configuration = bool(digests.keys() - rollback.digests.keys())
    if has_never_recovered or has_new_configuration:
        backoff = timedelta()  # retry at once: neither case repeats, so this cannot loop
    elif has_good_failed or digests != rollback.digests:
        backoff = min(backoff, URGENT_BACKOFF_MAX)
    is_backoff_over = rollback.at + backoff <= observed.now
    return is_backoff_over and not any(_obstacles(observed, rollback.revision))


def _return_to_release(observed: Observed, state: State, good_failure: Failure | None) -> State:
    """Try the rejected release again."""
    rollback = state.last
    assert rollback is not None
    state = replace(state, last=replace(rollback, generation=observed.owner.metadata.generation))
    if good_failure is not None:
        text = f"Restored {rollback.revision}, because {state.good} failed after the rollback: "
        notice = Notice(rollback.revision, auto_rollback.UNDONE, text + good_failure.message)
        state = replace(state, notice=notice)
        if not rollback.recovered:
            return replace(state, good="", rejected=())  # the rollback never helped: go to STABLE
    return replace(state, candidate=rollback.revision)


def _first_own_failure(
    observed: Observed,
    revision_name: str,
    alternative: str,
    started: datetime,
    *,
    is_rollback: bool,
) -> TimedFailure | None:
    """Return the first failure of a revision that the `alternative` would not share, if any.

    Its time may be in the future.
    """
    owner = observed.owner
    revisions = observed.revisions
    deadline = auto_rollback.duration(observed.settings, auto_rollback.DEADLINE)
    if isinstance(owner, Deployment) and owner.spec.progress_deadline_seconds is not None:
        deadline = timedelta(seconds=owner.spec.progress_deadline_seconds)
    other_pods = [
        pod
        for name, revision in revisions.items()
        if name != revision_name
        for pod in revision.pods
    ]
    return first_failure(
        Rollout(
            judged=revisions[revision_name],
            alternative=revisions[alternative],
            other_pods=() if is_rollback else other_pods,
            is_rollback=is_rollback,
            is_refused=observed.is_refused,
            nodes=observed.nodes,
            inputs=observed.inputs,
            started=started,
            deadline=deadline,
            now=observed.now,
        )
    )


def _obstacles(observed: Observed, revision_name: str) -> Iterator[str]:
    """Yield why a revision cannot run, lazily: missing objects, then refusals by admission."""
    revision = observed.revisions[revision_name]
    inputs = observed.inputs
    yield from (reference.absence for reference in inputs.missing(revision.template.spec))
    if refusal := inputs.refusal(revision.new_pod()):
        yield refusal
    if revision_name != observed.current and (
        refusal := inputs.refusal(rewrite(observed, revision_name))
    ):
        yield refusal


def _fully_available_revision(observed: Observed, ready_s: int = 0) -> str:
    """Return the only revision with pods, if all desired ones are available; otherwise "".

    The pods must have been ready for minReadySeconds, and for at least `ready_s`.
    """
    ready_s = max(ready_s, observed.owner.spec.min_ready_seconds)
    running = [
        (name, revision.pods) for name, revision in observed.revisions.items() if revision.pods
    ]
    if len(running) != 1:
        return ""
    name, revision_pods = running[0]
    available_times = (pods.available_at(pod, ready_s) for pod in revision_pods)
    available_count = sum(when is not None and when <= observed.now for when in available_times)
    return name if available_count >= max(1, observed.desired) else ""


def _has_run_steadily(observed: Observed, revision_name: str) -> bool:
    """Whether a revision that is replaced within its window has run without recent restarts."""
    revision = observed.revisions.get(revision_name)
    return revision is not None and (
        not any(map(pods.restarts, revision.pods))
        or _fully_available_revision(observed, STEADY_S) == revision_name
    )


def _accept_as_good(observed: Observed, state: State, revision_name: str) -> State:
    """Return the state in which a revision is the good one.

    The digests from the end of its rollout are preferred, because the next release may already have
    changed its ConfigMaps.
    """
    is_recorded = revision_name == state.candidate and state.completed is not None
    digests = state.candidate_digests if is_recorded else _digests(observed, revision_name)
    return State(
        good=revision_name, good_digests=digests, rollbacks=state.rollbacks, notice=state.notice
    )


def _without_candidate(state: State) -> State:
    return replace(state, candidate="", candidate_digests={}, started=None, completed=None)


def _digests(observed: Observed, revision_name: str) -> dict[str, str]:
    """Return a digest of each ConfigMap and Secret that a revision's pods read."""
    return observed.inputs.digests(observed.revisions[revision_name].template.spec)


def _is_paused(observed: Observed) -> bool:
    return isinstance(observed.owner, Deployment) and observed.owner.spec.paused
