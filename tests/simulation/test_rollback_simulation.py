"""Automatic rollback never leaves a workload less available than it would be without it."""

import pytest

from tests.support.simulated_rollbacks.history import History, Release
from tests.support.simulated_rollbacks.run import play, run

RECREATE = {"strategy": {"type": "Recreate"}}
OUTAGE = (30, "outage", 25)


def outcome(release: Release, *events: tuple, **more) -> tuple[list[int], list[str], str]:
    """Return the releases that serve in the end, the condition's reasons, and its last message."""
    played = play(History(events=((0, "release", release), *events), **more))
    assert played.problems == []
    return played.serving, played.reasons, played.condition.get("message", "")


@pytest.mark.core
@pytest.mark.parametrize("seed", [47, 55, 1041])
def test_a_history_ends_as_available_as_without_the_feature(seed):
    assert run(seed).total() > 0


@pytest.mark.core
def test_nothing_returns_to_a_revision_whose_config_map_is_pruned():
    pruned = Release(1, config_map="settings-1")
    serving, reasons, _ = outcome(pruned, (1, "prune", None), OUTAGE, spec=RECREATE)
    assert (serving, reasons) == ([1], ["RollbackBlocked"])


@pytest.mark.core
def test_the_release_is_restored_if_its_migration_broke_the_old_revision():
    serving, reasons, message = outcome(Release(1, migrates=True), OUTAGE, spec=RECREATE)
    assert (serving, reasons) == ([1], ["CrashLoopBackOff", "RollbackUndone"])
    assert message.startswith("Restored quota-api-")


@pytest.mark.sampled
@pytest.mark.parametrize("applier", ["server-side", "client-side", "helm 3", "gitops"])
def test_the_same_release_is_rolled_out_once_its_cause_is_fixed(applier):
    release = Release(1, "late Secret", container="renamed", variables=("A",))
    serving, reasons, _ = outcome(
        release, (300, "supply", None), (0, "apply again", None), applier=applier
    )
    assert (serving, set(reasons)) == ([1], {"ConfigurationNotFound"})


@pytest.mark.core
def test_a_gitops_tool_gets_fewer_and_fewer_attempts():
    serving, reasons, _ = outcome(Release(1, "crashes"), applier="gitops")
    assert (serving, len(reasons)) == ([0], 6), "in 20 minutes"


@pytest.mark.core
def test_a_config_map_that_changed_with_the_release_is_named():
    serving, _, message = outcome(Release(1, "typo"))
    assert serving == [0]
    assert message.endswith('Changed and not restored: ConfigMap "settings"')


def test_a_name_does_not_make_a_refusal_look_like_that_of_a_quota():
    assert outcome(Release(1, "refused"))[:2] == ([0], ["ProgressDeadlineExceeded"])
