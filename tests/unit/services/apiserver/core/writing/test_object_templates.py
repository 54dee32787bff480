"""Cached object templates: instances differ only in name, UID and timestamps."""

from typing import Any

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.services.apiserver.core.writing.object_templates import (
    SEEN_MAX,
    Key,
    ObjectTemplates,
    without_name,
)

TIME = "2026-01-01T00:00:00Z"
LATER = "2026-02-02T00:00:00Z"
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


def stored(name: str, uid: str, time: str, spec: Any, **metadata: Any) -> dict[str, Any]:
    """Return an object as the server stores it."""
    entry = {"manager": "m", "operation": "Update", "apiVersion": "v1", "time": time}
    server_fields = {"name": name, "uid": uid, "creationTimestamp": time, "managedFields": [entry]}
    return {
        "kind": "Pod",
        "apiVersion": "v1",
        "metadata": {**metadata, **server_fields},
        "spec": spec,
    }


def request_body(name: str, spec: Any, **metadata: Any) -> bytes:
    return orjson.dumps({"metadata": {"name": name, **metadata}, "spec": spec})


def key(context: Any, text: bytes, name: str) -> Key | None:
    nameless = without_name(text, name)
    return None if nameless is None else (context, nameless)


@pytest.mark.core
@given(spec=VALUES, note=st.text(max_size=9))
def test_cached_template_equals_normal_create(spec: Any, note: str) -> None:
    templates = ObjectTemplates()
    notes = {"annotations": {"note": note}}
    cache_key = key("pods", request_body("a", spec, **notes), "a")
    if cache_key is None:  # the name occurs twice, or the text resembles a placeholder
        return
    templates.add(cache_key, stored("a", "uid-a", TIME, spec, **notes))
    other = key("pods", request_body("b", spec, **notes), "b")
    if other is None:
        return
    template = templates.get(other)
    assert template is not None
    assert orjson.loads(template.instantiate("b", "uid-b", LATER)) == stored(
        "b", "uid-b", LATER, spec, **notes
    )


def test_object_that_repeats_its_name_is_not_cached() -> None:
    assert key("pods", request_body("a", {}, labels={"pod": "a"}), "a") is None
    assert key("pods", request_body("a", {}, labels={"pod": "b"}), "a") is not None


def test_text_that_resembles_a_placeholder_is_not_cached() -> None:
    assert key("pods", request_body("a", "\0name"), "a") is None
    assert key("pods", request_body("a", "\\u0000name"), "a") is None


def test_template_is_not_used_for_another_context_or_unusual_name() -> None:
    templates = ObjectTemplates()
    cache_key = key(("pods", 7), request_body("a", {}), "a")
    assert cache_key is not None
    templates.add(cache_key, stored("a", "uid-a", TIME, {}), ["beware"])
    template = templates.get(cache_key)
    assert template is not None
    assert template.warnings == ("beware",)
    other_key = key(("pods", 8), request_body("b", {}), "b")
    assert other_key is not None
    assert templates.get(other_key) is None
    for name in ("Not_a_name", "dotted.name", "x" * 64):
        assert key("pods", request_body(name, {}), name) is None


def test_object_with_managed_fields_is_not_cached() -> None:
    assert key("pods", request_body("a", {}, managedFields=[{"time": TIME}]), "a") is None


def test_only_recently_repeated_bodies_get_a_template() -> None:
    templates = ObjectTemplates()
    assert [templates.is_repeated(text) for text in (b"a", b"b", b"a")] == [False, False, True]
    assert not any(templates.is_repeated(b"%d" % number) for number in range(SEEN_MAX))
    assert not templates.is_repeated(b"a")


def test_conditions_of_an_instance_have_its_creation_time() -> None:
    def gated(time: str) -> dict[str, Any]:
        condition = {"type": "PodScheduled", "lastTransitionTime": time}
        return {**stored("a", "1", time, {}), "status": {"conditions": [condition]}}

    templates = ObjectTemplates()
    templates.add(("pods", b""), gated(TIME))
    template = templates.get(("pods", b""))
    assert template is not None
    assert orjson.loads(template.instantiate("a", "1", LATER)) == gated(LATER)
