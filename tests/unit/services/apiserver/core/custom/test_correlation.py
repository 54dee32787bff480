from pybernetes.services.apiserver.core.custom.correlation import is_unchanged

_SCHEMA = {
    "type": "object",
    "properties": {
        "spec": {
            "type": "object",
            "properties": {
                "name": {"type": "string"},
                "atomic": {"type": "array", "items": {"type": "object"}},
                "keyed": {
                    "type": "array",
                    "x-kubernetes-list-type": "map",
                    "x-kubernetes-list-map-keys": ["id"],
                    "items": {
                        "type": "object",
                        "properties": {"id": {"type": "string"}, "value": {"type": "string"}},
                    },
                },
                "labels": {"type": "object", "additionalProperties": {"type": "string"}},
            },
        }
    },
}
_OLD = {
    "apiVersion": "v1",
    "spec": {
        "name": "a",
        "atomic": [{"x": 1}, {"x": 2}],
        "keyed": [{"id": "1", "value": "a"}, {"id": "2", "value": "b"}],
        "labels": {"a": "b"},
    },
}


def _is_unchanged(new: dict[str, object], *steps: str | int) -> bool:
    return is_unchanged(_SCHEMA, {**_OLD, "spec": {**_OLD["spec"], **new}}, _OLD, steps)


def test_value_is_compared_with_the_old_value_at_its_path() -> None:
    assert _is_unchanged({"name": "b"}, "spec", "labels", "a")
    assert not _is_unchanged({"name": "b"}, "spec", "name")
    assert not _is_unchanged({"name": "b"}, "spec")
    assert not _is_unchanged({"labels": {"a": "c"}}, "spec", "labels", "a")


def test_map_list_items_are_correlated_by_key() -> None:
    moved = {"keyed": [{"id": "2", "value": "b"}, {"id": "1", "value": "c"}]}
    assert _is_unchanged(moved, "spec", "keyed", 0, "value")
    assert not _is_unchanged(moved, "spec", "keyed", 1, "value")
    assert _is_unchanged({"keyed": _OLD["spec"]["keyed"][::-1]}, "spec", "keyed")


def test_uncorrelatable_value_is_compared_by_its_parent() -> None:
    assert _is_unchanged({"name": "b"}, "spec", "atomic", 1, "x")
    assert not _is_unchanged({"atomic": [{"x": 1}, {"x": 3}]}, "spec", "atomic", 0, "x")
    assert not _is_unchanged({"labels": {"a": "b", "c": "d"}}, "spec", "labels", "c")


def test_api_version_is_never_ratcheted() -> None:
    assert not _is_unchanged({}, "apiVersion")
