"""Legacy ServiceAccount tokens: invalidated after an unused year, and deleted a year later."""

from datetime import UTC, date, datetime
from typing import Any

import msgspec

from pybernetes.api.core_v1 import Secret
from pybernetes.services.controller.core.actions import Action, Delete, Patch, RecheckAt
from pybernetes.services.controller.core.certificates import unused_tokens
from pybernetes.services.controller.core.certificates.unused_tokens import INVALID_SINCE, LAST_USED

NOW = datetime(2026, 6, 1, tzinfo=UTC)
LATER = RecheckAt(NOW + unused_tokens.CHECK_AFTER)


def secret(created: str = "2020-01-01T00:00:00Z", **labels: str) -> Secret:
    named = {"used": LAST_USED, "invalid": INVALID_SINCE}
    held = {named[key]: day for key, day in labels.items()}
    metadata = {"name": "t", "creationTimestamp": created, "labels": held}
    return msgspec.convert({"metadata": metadata}, Secret)


def look(found: Secret, **more: Any) -> list[Action]:
    seen = {"is_named": True, "is_mounted": False, "tracked_since": date(2021, 1, 1), **more}
    return list(unused_tokens.reconcile(unused_tokens.Observed(found, now=NOW, **seen)))


def test_a_token_is_marked_first_and_deleted_a_year_later() -> None:
    patch, again = look(secret(used="2025-05-01"))
    assert isinstance(patch, Patch)
    assert patch.tree == {"metadata": {"labels": {INVALID_SINCE: "2026-06-01"}}}
    assert again == LATER
    assert look(secret(invalid="2025-06-02")) == [LATER]
    old = secret(invalid="2025-05-31")
    assert look(old) == [Delete(old, is_versioned=True)]


def test_what_may_be_in_use_stays() -> None:
    assert look(secret(used="2025-06-01")) == [LATER]
    assert look(secret(used="some day")) == [LATER]
    assert look(secret("2026-01-01T00:00:00Z")) == [LATER]
    assert look(secret(), is_mounted=True) == [LATER]
    assert look(secret(), tracked_since=date(2026, 1, 1)) == [LATER]


def test_tokens_that_people_made_are_left_alone() -> None:
    assert look(secret(), is_named=False) == []
    assert look(secret(), tracked_since=None) == []
