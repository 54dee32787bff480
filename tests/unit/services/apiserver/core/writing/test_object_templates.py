"""Cached object templates: instances differ only in name, UID and timestamps."""

from typing import Any

import orjson
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.services.apiserver.core.writing.object_templates import (
    TEMPLATES_MAX,
    Key,
    ObjectTemplates,
    without_name,
)

TIME, LATER = "2026-01-01T00:00:00Z", "2026-02-02T00:00:00Z"
VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(0, 9)
    | st.text(max_size=9)
    | st.sampled_from(["a", "b"]),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3)
    ),
    max_leaves=12,
)


def made(name: str, uid: str, time: str, spec: Any, **metadata: Any) -> dict[str, Any]:
    """Return an object as the server stores it."""
    entry = {"manager": "m", "operation": "Update", "apiVersion": "v1", "time": time}
    own = {"name": name, "uid": uid, "creationTimestamp": time, "managedFields": [entry]}
    return {"kind": "Pod", "apiVersion": "v1", "metadata": {**metadata, **own}, "spec": spec}


def sent(name: str, spec: Any, **metadata: Any) -> bytes:
    return orjson.dumps({"metadata": {"name": name, **metadata}, "spec": spec})


def key(circumstances: Any, text: bytes, name: str) -> Key | None:
    nameless = without_name(text, name)
    return None if nameless is None else (circumstances, nameless)


@given(spec=VALUES, note=st.text(max_size=9))
def test_what_is_cast_is_what_would_have_been_made(spec: Any, note: str) -> None:
    templates = ObjectTemplates()
    notes = {"annotations": {"note": note}}
    known = key("pods", sent("a", spec, **notes), "a")
    if known is None:  # the name occurs twice, or the text resembles a placeholder
        return
    templates.add(known, made("a", "uid-a", TIME, spec, **notes))
    other = key("pods", sent("b", spec, **notes), "b")
    if other is None:
        return
    template = templates.get(other)
    assert template is not None
    assert orjson.loads(template.instantiate("b", "uid-b", LATER)) == made(
        "b", "uid-b", LATER, spec, **notes
    )


def test_an_object_that_says_its_name_twice_is_like_no_other() -> None:
    assert key("pods", sent("a", {}, labels={"pod": "a"}), "a") is None
    assert key("pods", sent("a", {}, labels={"pod": "b"}), "a") is not None


def test_what_could_be_taken_for_a_gap_is_left_alone() -> None:
    assert key("pods", sent("a", "\0name"), "a") is None
    assert key("pods", sent("a", "\\u0000name"), "a") is None


def test_nothing_is_cast_for_other_circumstances_or_a_doubtful_name() -> None:
    templates = ObjectTemplates()
    known = key(("pods", 7), sent("a", {}), "a")
    assert known is not None
    templates.add(known, made("a", "uid-a", TIME, {}), ["beware"])
    template = templates.get(known)
    assert template is not None
    assert template.warnings == ("beware",)
    elsewhere = key(("pods", 8), sent("b", {}), "b")
    assert elsewhere is not None
    assert templates.get(elsewhere) is None
    for name in ("Not_a_name", "dotted.name", "x" * 64):
        assert key("pods", sent(name, {}), name) is None


def test_who_brings_accounts_of_its_fields_is_like_no_other() -> None:
    assert key("pods", sent("a", {}, managedFields=[{"time": TIME}]), "a") is None


def test_only_what_was_sent_recently_is_worth_a_template() -> None:
    templates = ObjectTemplates()
    assert [templates.is_repeated(text) for text in (b"a", b"b", b"a")] == [False, False, True]
    assert not any(templates.is_repeated(b"%d" % number) for number in range(TEMPLATES_MAX))
    assert not templates.is_repeated(b"a")
