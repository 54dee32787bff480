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


def _kept(new: dict[str, object], *steps: str | int) -> bool:
    return is_unchanged(_SCHEMA, {**_OLD, "spec": {**_OLD["spec"], **new}}, _OLD, steps)


def test_a_value_is_compared_with_the_one_in_its_place() -> None:
    assert _kept({"name": "b"}, "spec", "labels", "a")
    assert not _kept({"name": "b"}, "spec", "name")
    assert not _kept({"name": "b"}, "spec")
    assert not _kept({"labels": {"a": "c"}}, "spec", "labels", "a")


def test_items_with_keys_may_change_places() -> None:
    moved = {"keyed": [{"id": "2", "value": "b"}, {"id": "1", "value": "c"}]}
    assert _kept(moved, "spec", "keyed", 0, "value")
    assert not _kept(moved, "spec", "keyed", 1, "value")
    assert _kept({"keyed": _OLD["spec"]["keyed"][::-1]}, "spec", "keyed")


def test_without_a_counterpart_the_value_around_decides() -> None:
    assert _kept({"name": "b"}, "spec", "atomic", 1, "x")
    assert not _kept({"atomic": [{"x": 1}, {"x": 3}]}, "spec", "atomic", 0, "x")
    assert not _kept({"labels": {"a": "b", "c": "d"}}, "spec", "labels", "c")


def test_the_version_is_never_forgiven() -> None:
    assert not _kept({}, "apiVersion")
