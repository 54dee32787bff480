"""Cleans up auto-generated legacy ServiceAccount tokens that are unused.

Kubernetes before 1.24 created a token Secret for every ServiceAccount and listed it in `secrets`. A
token that is unused for a year is marked invalid, and deleted after another year.

Source: Kubernetes pkg/controller/serviceaccount/legacy_serviceaccount_token_cleaner.go.
"""

from collections.abc import Iterator
from datetime import date, datetime, timedelta

from pybernetes.api.core_v1 import Secret
from pybernetes.machinery import well_known
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Delete, Patch, RecheckAt

UNUSED = timedelta(days=365)
"""The clean-up period for unused tokens. Source: --legacy-service-account-token-clean-up-period."""
CHECK_AFTER = timedelta(days=1)


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one Secret's reconcile."""

    secret: Secret
    is_named: bool
    """Whether its ServiceAccount references the Secret; only such tokens are cleaned up."""
    is_mounted: bool
    """Whether a pod references the Secret."""
    tracked_since: date | None
    """When token usage tracking started; None if it is off."""
    now: datetime


def reconcile(observed: Observed) -> Iterator[Action]:
    """Invalidate or delete an unused token; requeue after a day. Kubernetes: `evaluateSATokens`."""
    meta = observed.secret.metadata
    if (
        observed.tracked_since is None
        or not observed.is_named
        or meta.deletion_timestamp is not None
    ):
        return
    today = observed.now.date()
    cutoff = (observed.now - UNUSED).date()
    if observed.is_mounted or _last_use(observed) >= cutoff:
        yield RecheckAt(observed.now + CHECK_AFTER)
        return
    invalid_since = parse_day(meta.labels.get(well_known.TOKEN_INVALID_SINCE))
    if invalid_since is None:
        yield Patch(
            observed.secret, {"metadata": {"labels": {well_known.TOKEN_INVALID_SINCE: str(today)}}}
        )
    elif invalid_since < cutoff:
        yield Delete(observed.secret, is_versioned=True)
        return
    yield RecheckAt(observed.now + CHECK_AFTER)


def _last_use(observed: Observed) -> date:
    """Return the last day on which the token may have been used."""
    meta = observed.secret.metadata
    assert observed.tracked_since is not None
    # A use before tracking began, or on its first day, may have gone unrecorded.
    days = [observed.tracked_since + timedelta(days=1)]
    if meta.creation_timestamp is not None:
        days.append(meta.creation_timestamp.date())
    if well_known.TOKEN_LAST_USED in meta.labels:  # an unparseable date counts as recent use
        days.append(parse_day(meta.labels[well_known.TOKEN_LAST_USED]) or date.max)
    return max(days)


def parse_day(text: str | None) -> date | None:
    """Return the date in a text; None if it is missing or malformed."""
    try:
        return date.fromisoformat(text) if text else None
    except ValueError:
        return None
