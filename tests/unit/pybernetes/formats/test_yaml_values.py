"""YAML is parsed into JSON values, with bounded work."""

import json
import re
from typing import Any

import pytest
import yaml
from hypothesis import example, given
from hypothesis import strategies as st

from pybernetes.formats.yaml_limits import NODES_MAX
from pybernetes.formats.yaml_values import YamlError, duplicates, load

JSON: st.SearchStrategy[Any] = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(st.characters(codec="utf-8", exclude_categories=["Cc", "Cs"])),
    lambda inner: st.lists(inner) | st.dictionaries(st.text("abc/.-"), inner),
    max_leaves=20,
)


@pytest.mark.core
@given(JSON)
def test_json_input_parses_as_yaml(value: Any) -> None:
    assert load(json.dumps(value, ensure_ascii=False).encode()) == value


class Writer(yaml.SafeDumper):
    """Quotes strings such as `1e3`: PyYAML reads them as text, but Go and `load` as numbers."""


def quoted(writer: Writer, text: str) -> yaml.ScalarNode:
    style = '"' if re.match("[-+.0-9]", text) else None
    return writer.represent_scalar("tag:yaml.org,2002:str", text, style)


Writer.add_representer(str, quoted)


@pytest.mark.core
@given(JSON)
@example("0E0")
def test_pyyaml_output_round_trips(value: Any) -> None:
    assert load(yaml.dump(value, Dumper=Writer, allow_unicode=True).encode()) == value


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (b"a: 2026-01-31", {"a": "2026-01-31"}),
        (b"1: 2", {"1": 2}),
        (b"a: 22:22", {"a": "22:22"}),
        (b"a: [=, b]", {"a": ["=", "b"]}),
        (
            b"a: [0644, 0o644, 0x10, 1e3, 1.5, .5, 08, +1, 1_000]",
            {"a": [420, 420, 16, 1000.0, 1.5, 0.5, 8.0, 1, 1000]},
        ),
        (b'{"a": "\\ud83d\\udca9"}', {"a": "\U0001f4a9"}),
        (b"true: x", {"true": "x"}),
        (b"a: 99999999999999999999999", {"a": 1e23}),
        (b"a: &x [1]\nb: *x", {"a": [1], "b": [1]}),
        (b"", None),
        (b"a: [!!str 1, !!int '2', !!float 3, !!null ~, <<]", {"a": ["1", 2, 3.0, None, "<<"]}),
        (b"- &a {x: 1, z: 1}\n- {z: 2, <<: *a}", [{"x": 1, "z": 1}, {"x": 1, "z": 2}]),
        (b"<<: [{x: 1}, {x: 2, z: 2}]", {"x": 1, "z": 2}),
        ("a: ü".encode("utf-16"), {"a": "ü"}),
    ],
)
def test_yaml_values_are_converted_to_json_values(text: bytes, value: Any) -> None:
    assert load(text) == value


def test_yaml_alias_is_expanded_to_a_copy() -> None:
    loaded = load(b"a: &x {k: 1}\nb: *x")
    loaded["a"]["k"] = 2
    assert loaded["b"]["k"] == 1


@pytest.mark.parametrize(
    "text",
    [
        b"[" * 100_000,
        b"{a: " * 100_000,
        b"- " * 100_000,
        b"a: &a [*a]",
        b"a: .inf",
        b"a: !!bool x",
        b"a: !!int ''",
        b"a: !!timestamp x",
        b"a: !!float " + b"1:" * 500 + b"1",
        b"<<: 1",
        b"- &a " + b"[" * 200 + b"]" * 200 + b"\n- " + b"[" * 200 + b"*a" + b"]" * 200,
        b"a: !!binary AAAA",
        b"!!set {a, b}",
        b"? [a]\n: b",
        b"---\na\n---\nb\n",
        b"\xff\xfe\x00",
        b"!!python/name:os.system x",
        b"\0",
        b"a: 1" + b"0" * 400,
        b"a: 1" + b"0" * 5_000,
    ],
)
def test_non_json_or_too_deep_yaml_is_rejected(text: bytes) -> None:
    with pytest.raises(YamlError):
        load(text)


@pytest.mark.core
def test_alias_expansion_is_limited() -> None:
    levels = [b"a0: &a0 [x,x,x,x,x,x,x,x,x]"]
    levels += [
        b"a%d: &a%d [%b]" % (level, level, b",".join([b"*a%d" % (level - 1)] * 9))
        for level in range(1, 10)
    ]
    with pytest.raises(YamlError, match="aliasing"):
        load(b"\n".join(levels))
    assert len(load(b"[" + b"x," * (NODES_MAX // 2) + b"]")) == NODES_MAX // 2


def test_duplicate_keys_are_reported_with_their_lines() -> None:
    text = b"a: 1\nb:\n  c: [{d: 1, d: 2}]\n  c: 3\na: {a: 1}\n"
    assert duplicates(text) == (
        "yaml: unmarshal errors:\n"
        '  line 3: key "d" already set in map\n'
        '  line 4: key "c" already set in map\n'
        '  line 5: key "a" already set in map'
    )
    assert duplicates(b"a: {b: 1}\nb: &x {a: 1}\nc: *x\n") == ""


def test_syntax_error_names_its_line() -> None:
    with pytest.raises(YamlError, match="^yaml: line 2: mapping values are not allowed in this"):
        load(b"a: 1\nb: c: d\n")


def test_json_that_libyaml_rejects_is_not_checked_for_duplicate_keys() -> None:
    assert duplicates(b'{"a": "\\ud83d\\udca9", "a": 1}') == ""
    assert "already set" in duplicates(b'{"a": "b", "a": 1}')


def test_aliased_text_size_is_limited() -> None:
    with pytest.raises(YamlError, match="aliasing"):
        load(b"a: &a " + b"x" * 100_000 + b"\nb: [" + b"*a," * 100 + b"]")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r", "\x85", "\u2028"])
def test_directives_are_bounded(encoding: str, newline: str) -> None:
    text = newline.join([*(f"%TAG !a{n}! x" for n in range(200)), "---", "a: 1"])
    with pytest.raises(YamlError, match="more than 100 directives"):
        load(text.encode(encoding))


def test_at_most_100_duplicate_keys_are_reported() -> None:
    assert duplicates(b"a: 1\n" * 1_000).count("already set") == 100
