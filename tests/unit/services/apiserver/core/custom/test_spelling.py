import orjson

from pybernetes.services.apiserver.core.custom import spelling

OLDER = b'{"kind":"A","metadata":{"name":"a"},"spec":{"run":"a && b","cpu":1.0},"status":{"b":1}}'
"""As releases up to 0.5.0 stored it."""


def test_a_new_object_is_sorted_and_escaped():
    assert rb'"spec":{"cpu":1,"run":"a \u0026\u0026 b"}' in orjson.dumps(
        spelling.spelled(orjson.loads(OLDER), None)
    )


def test_an_older_spec_keeps_its_bytes_until_it_changes():
    tree = orjson.loads(OLDER) | {"status": {"b": 2, "a": "<"}}
    assert orjson.dumps(spelling.spelled(tree, OLDER)).endswith(
        rb'"spec":{"run":"a && b","cpu":1.0},"status":{"a":"\u003c","b":2}}'
    )
    tree["spec"]["cpu"] = True
    assert b'"spec":{"cpu":true,' in orjson.dumps(spelling.spelled(tree, OLDER))


def test_a_whole_float_is_a_change_unless_an_older_release_has_stored_one():
    assert spelling.adds_whole_floats({"spec": [1.0]}, {"spec": [1]})
    assert not spelling.adds_whole_floats({"spec": [1.0]}, {"spec": [1.0]})
    assert not spelling.adds_whole_floats({"spec": [1.5, "1.0,"]}, {"spec": [1.5, "1.0,"]})
