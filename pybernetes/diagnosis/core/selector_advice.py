"""Guesses what was meant by a Service's selector that matches no pod, for `pybernetes why`.

The application may set a label at run time, as for a leader; then the selector is right. Otherwise
the workload with the most similar labels is suggested. Both searches are slow, and so are limited.
"""

import itertools
from collections.abc import Mapping
from difflib import SequenceMatcher
from typing import Any, Final, NamedTuple

from pybernetes.api.core_v1 import Pod, Service
from pybernetes.machinery import labels, well_known

from . import steps
from .findings import Ref
from .inquiry import (
    Inquiry,
    abbreviate,
)
from .snapshot import WORKLOADS, template_of
from .steps import Steps

LABELLED_KINDS: Final[tuple[type[Any], ...]] = (*WORKLOADS, Pod)
PER_POD_LABELS: Final = (
    well_known.POD_NAME,
    well_known.POD_INDEX,
    well_known.COMPLETION_INDEX,
)
"""Labels that controllers add to those of the pod template."""
_REVISION_LABELS: Final = ("controller-revision-hash", "pod-template-generation")

CANDIDATES_MAX: Final = 1_000
"""The maximum candidates per kind in the search for similar labels."""
SEARCHES_MAX: Final = 10
"""One diagnosis searches for similar labels for at most this many Services."""
SIMILARITY_MIN: Final = 0.6
"""The mean similarity of its labels, from 0 to 1, that a candidate must exceed."""
_OTHER_KEY_SIMILARITY: Final = 0.75
"""The similarity of a label that has the selector's value under another key."""
_ABSENT_LABEL_SIMILARITY: Final = 0.5
"""The similarity if a candidate has neither the selector's key nor its value."""


class _NearMiss(NamedTuple):
    """An object that almost matches a selector, and those of its labels that matter."""

    ref: Ref
    labels: dict[str, str]


def advise_on_selector(inquiry: Inquiry, service: Service) -> tuple[list[str], Steps]:
    """Return the evidence and the steps for the user, if a selector matches no pod."""
    ref = Ref.of(service)
    selector = service.spec.selector
    advice = "Correct the selector, or create pods that match it"
    general_step = steps.kubectl_get(advice, ref.namespace, "pods", "--show-labels")
    search_counter = inquiry.cached("searches", itertools.count)  # shared by the whole diagnosis
    earlier_searches = next(search_counter)
    if earlier_searches >= SEARCHES_MAX:
        return [], general_step
    if labelled := _find_pod_labelled_at_runtime(inquiry, service):
        pod, runtime_labels = labelled
        keys = abbreviate(runtime_labels)
        evidence = [
            f"{pod.title} has {labels.from_map(runtime_labels)}. Its template lacks {keys}, so the"
            " application sets that, as for a leader."
        ]
        wanted = labels.from_map({key: selector[key] for key in runtime_labels})
        advice = f"Keep the selector, and check why the application gives no pod {wanted}"
        return evidence, steps.kubectl(advice, "logs", pod, "--all-containers")
    if (nearest := _find_similar_labels(inquiry, service)) is None:
        return [], general_step
    owner, similar_labels = nearest
    evidence = [f"{owner.title} has similar labels: {labels.from_map(similar_labels)}"]
    missing = selector.keys() - {*similar_labels, *PER_POD_LABELS, *_REVISION_LABELS}
    # If the candidate lacks one of the selector's labels altogether, the application may still set
    # that label, for example once it has elected a leader.
    if missing and len(similar_labels) < len(selector):
        advice = f"Unless the application sets {abbreviate(missing)} later, correct the selector"
        return evidence, steps.kubectl_get(advice, ref.namespace, "pods", "--show-labels")
    advice = f"If the Service is meant for {owner.title}, change its selector"
    new_selector = str(labels.from_map(similar_labels))
    return evidence, steps.kubectl(advice, "set selector", ref, new_selector)


def _find_pod_labelled_at_runtime(inquiry: Inquiry, service: Service) -> _NearMiss | None:
    """Return a pod that differs from the selector only in labels that its application sets.

    These are the labels that a pod has, although neither its template nor its controller sets them.
    """
    snapshot = inquiry.snapshot
    selector = service.spec.selector
    near_misses = []
    for pod in itertools.islice(snapshot.list(Pod, service.metadata.namespace), CANDIDATES_MAX):
        pod_labels = pod.metadata.labels
        controller = snapshot.controller_of(pod)
        if not isinstance(controller, WORKLOADS):
            continue
        static_keys = {*template_of(controller).metadata.labels, *PER_POD_LABELS, *_REVISION_LABELS}
        differing = {key for key, value in selector.items() if pod_labels.get(key) != value}
        runtime_keys = pod_labels.keys() - static_keys
        if differing <= runtime_keys:
            near_misses.append(_NearMiss(Ref.of(pod), {key: pod_labels[key] for key in differing}))
    return min(near_misses, key=lambda near_miss: near_miss.ref, default=None)


def _find_similar_labels(inquiry: Inquiry, service: Service) -> _NearMiss | None:
    """Return the workload or pod whose labels most resemble the selector; None if none is close."""
    namespace = service.metadata.namespace
    selector = service.spec.selector

    def candidates() -> list[tuple[Ref, Mapping[str, str]]]:
        """Return the workloads and pods that have no owner, each with the labels of its pods."""
        return sorted(
            (Ref.of(obj), (obj if kind is Pod else template_of(obj)).metadata.labels)
            for kind in LABELLED_KINDS
            for obj in itertools.islice(inquiry.snapshot.list(kind, namespace), CANDIDATES_MAX)
            if not inquiry.owners(obj)
        )

    # A score is the sum of the similarities of all labels in the selector.
    best_score = SIMILARITY_MIN * len(selector)
    nearest = None
    for ref, candidate_labels in inquiry.cached(("labels", namespace), candidates):
        similarities_and_keys = [
            _nearest_label(key, value, candidate_labels) for key, value in selector.items()
        ]
        score = sum(similarity for similarity, _ in similarities_and_keys)
        if score > best_score:
            best_score = score
            nearest = _NearMiss(
                ref, {key: candidate_labels[key] for _, key in similarities_and_keys if key}
            )
    return nearest


def _nearest_label(key: str, value: str, candidate_labels: Mapping[str, str]) -> tuple[float, str]:
    """Return the similarity and the key of the label that is most like `key=value`.

    The key is empty if no label has the same key or the same value.
    """
    if key in candidate_labels:
        value_similarity = SequenceMatcher(None, value, candidate_labels[key]).ratio()
        # This is a weighted mean: the equal key (1) counts once, and the value three times.
        return (1 + 3 * value_similarity) / 4, key
    for other_key in sorted(candidate_labels):
        if candidate_labels[other_key] == value:
            return _OTHER_KEY_SIMILARITY, other_key
    return _ABSENT_LABEL_SIMILARITY, ""
