import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.console.core import edits
from pybernetes.console.editing import parse
from pybernetes.machinery import patch
from pybernetes.machinery.errors import BadRequest, Conflict

TEXT = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\ndata:\n  f: |\n    é\n    b\n"


def obj(**spec: object) -> dict:
    metadata = {"name": "a", "uid": "u", "resourceVersion": "1"}
    return {"apiVersion": "v1", "kind": "Thing", "metadata": metadata, "spec": spec}


def env(text: str) -> dict:
    return obj(env=[{"name": each[0], "value": each[1:]} for each in text.split()])


def merged(original: dict, edited: dict, current: dict) -> dict:
    return patch.merge(current, edits.patch(original, edited, current))


def test_only_the_users_changes_are_sent_for_the_current_version() -> None:
    current = obj(a=1, b=2, c=1) | {"status": {"x": 1}}
    current["metadata"] |= {"resourceVersion": "9", "generation": 2}
    assert edits.patch(obj(a=1, b=1, c=1), obj(a=True, b=1), current) == {
        "metadata": {"resourceVersion": "9"},
        "spec": {"a": True, "c": None},
    }


@pytest.mark.parametrize(
    ("edited", "current", "expected"),
    [
        ("a1 b c", "a b2 c", "a1 b2 c"),
        ("a x b c", "a b c y", "a x b c y"),
        ("b c", "y a b c", "y b c"),
        ("c b a", "a b1 c", "c b1 a"),
        ("a1 b c", "c a b", "c a1 b"),
        ("a1 b c", "a1 c", "a1 c"),
    ],
)
def test_changes_to_different_items_are_merged(edited: str, current: str, expected: str) -> None:
    assert merged(env("a b c"), env(edited), env(current)) == env(expected)


@pytest.mark.parametrize(
    ("edited", "current", "field"),
    [
        ("a1 b c", "a2 b c", "spec.env[a].value"),
        ("b c", "a2 b c", "spec.env[a]"),
        ("a1 b c", "b c", "spec.env[a]"),
        ("c b a", "b a c", "spec.env"),
        ("a a b c", "a b", "spec.env"),
    ],
)
def test_changes_to_the_same_field_conflict(edited: str, current: str, field: str) -> None:
    with pytest.raises(Conflict) as raised:
        edits.patch(env("a b c"), env(edited), env(current))
    assert raised.value.message.startswith(f"{field} was changed by someone else")


@pytest.mark.core
@given(st.text(st.sampled_from("a #:-'\"\t\n\r\x85\u2028\ufeff\0é😀")) | st.text())
def test_any_text_round_trips_through_the_yaml_source(text: str) -> None:
    assert parse(edits.source(obj(text=text)))["spec"] == {"text": text}


@pytest.mark.parametrize(
    "text",
    [
        "\ufeff" + TEXT,
        TEXT.replace("\n", "\r\n"),
        f"# a comment\n---\n{TEXT}---\n",
        TEXT.replace("name: a", "<<: &m {name:\ta}"),
    ],
)
def test_equivalent_yaml_spellings_parse_the_same(text: str) -> None:
    assert parse(text) == parse(TEXT)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (TEXT.replace("  name", "\tname"), "line 4: .* not tabs"),
        (f"{TEXT}---\n{TEXT}", "line 10: expected a single document"),
        (TEXT + "kind: Secret\n", "line 9"),
        (TEXT + "x: *nothing\n", "nothing"),
        (TEXT + "x: &x [*x]\n", "not YAML"),
        (TEXT + "x: " + "[" * 300 + "]" * 300, "not YAML"),
        ("", "expected an object"),
        ("metadata: 1", "expected an object"),
    ],
)
def test_invalid_yaml_is_refused_with_its_line_number(text: str, message: str) -> None:
    with pytest.raises(BadRequest, match=message):
        parse(text)
