"""Validates combinations of list and watch options.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/apis/meta/internalversion/validation.
"""

from collections.abc import Iterator

from pybernetes.machinery import errors
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.releases import Release
from pybernetes.machinery.resource import Resource

from ..rules import checks

EXACT = "Exact"
NOT_OLDER_THAN = "NotOlderThan"

_OPTIONS = Resource("meta.k8s.io", "v1", "ListOptions", "listoptions", namespaced=False)
_MATCH = "resourceVersionMatch"
_INITIAL = "sendInitialEvents"


def check_list(
    *, match: str, version: str, continue_: str, send_initial_events: bool | None
) -> None:
    """Raise Invalid for conflicting list options."""
    _raise_if_any(list(_list_causes(match, version, continue_, send_initial_events)))


def check_watch(*, match: str, continue_: str, send_initial_events: bool | None) -> None:
    """Raise Invalid for conflicting watch options."""
    _raise_if_any(list(_watch_causes(match, continue_, send_initial_events)))


def check_watch_list(send_initial_events: bool | None, release: Release) -> None:
    """Raise Invalid for a streaming list in a release without them."""
    if send_initial_events is not None and release.disables("WatchList"):
        detail = f"{_INITIAL} is forbidden for watch unless the WatchList feature gate is enabled"
        _raise_if_any([checks.forbidden(_INITIAL, detail)])


def _list_causes(
    match: str, version: str, continue_: str, send_initial_events: bool | None
) -> Iterator[Cause]:
    if match:
        if not version:
            detail = f"{_MATCH} is forbidden unless resourceVersion is provided"
            yield checks.forbidden(_MATCH, detail)
        if continue_:
            yield checks.forbidden(_MATCH, f"{_MATCH} is forbidden when continue is provided")
        if match not in (EXACT, NOT_OLDER_THAN):
            yield checks.not_supported(_MATCH, match, (EXACT, NOT_OLDER_THAN, ""))
        if match == EXACT and version == "0":
            detail = f'{_MATCH} "exact" is forbidden for resourceVersion "0"'
            yield checks.forbidden(_MATCH, detail)
    if send_initial_events is not None:
        yield checks.forbidden(_INITIAL, f"{_INITIAL} is forbidden for list")


def _watch_causes(match: str, continue_: str, send_initial_events: bool | None) -> Iterator[Cause]:
    if send_initial_events is not None and match != NOT_OLDER_THAN:
        detail = f"{_INITIAL} requires setting {_MATCH} to {NOT_OLDER_THAN}"
        yield checks.forbidden(_MATCH, detail)
    if not match:
        return
    if send_initial_events is None:
        detail = f"{_MATCH} is forbidden for watch unless {_INITIAL} is provided"
        yield checks.forbidden(_MATCH, detail)
    if match != NOT_OLDER_THAN:
        yield checks.not_supported(_MATCH, match, (NOT_OLDER_THAN,))
    if continue_:
        yield checks.forbidden(_MATCH, f"{_MATCH} is forbidden when continue is provided")


def _raise_if_any(causes: list[Cause]) -> None:
    if causes:
        raise errors.invalid(_OPTIONS, "", causes)
