"""Reinvocation of mutating admission after other plugins change the object."""

from pybernetes.services.apiserver.writing.reinvocation import Rounds


def test_earlier_hook_is_reinvoked_after_a_change_if_it_opts_in() -> None:
    part = Rounds().of("webhooks")
    part.begin({"a": 1}, is_second=False)
    part.record_invocation("first", is_reinvocable=True, has_changed=False)
    part.record_invocation("careless", is_reinvocable=False, has_changed=False)
    part.record_invocation("changes", is_reinvocable=True, has_changed=True)
    part.end({"a": 2})
    part.begin({"a": 2}, is_second=True)
    assert [part.is_due(name) for name in ("first", "careless", "changes")] == [True, False, False]


def test_change_by_another_plugin_between_rounds_causes_reinvocation() -> None:
    part = Rounds().of("webhooks")
    part.begin({}, is_second=False)
    part.record_invocation("last", is_reinvocable=True, has_changed=True)
    part.end({"a": 2})
    part.begin({"a": 3}, is_second=True)
    assert part.is_due("last")
