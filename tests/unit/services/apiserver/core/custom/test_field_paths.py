import pytest

from pybernetes.services.apiserver.core.custom.field_paths import resolve

_SCHEMA = {
    "properties": {
        "foo.34$": {"properties": {"bar": {"type": "string"}}},
        "spec": {"additionalProperties": {"properties": {"a": {"type": "string"}}}},
        "list": {"type": "array", "items": {"properties": {"a": {}}}},
    }
}


@pytest.mark.parametrize(
    ("path", "shown"),
    [
        (".spec", "spec"),
        (".spec.key.a", "spec[key].a"),
        (".spec['a.b'].a", "spec[a.b].a"),
        (r"['foo.34$'].bar", "foo.34$.bar"),
        ("", ""),
        ("spec", None),
        (".missing", None),
        (".list.a", None),
        (".spec[0]", None),
        (".spec['a", None),
        (r".spec['\q']", None),
    ],
)
def test_field_path_resolves_only_to_schema_fields(path: str, shown: str | None) -> None:
    assert resolve(path, _SCHEMA) == shown
