"""The expected texts are those of Go's encoding/json."""

import pytest

from pybernetes.formats import go_marshal


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ({"b": 1, "a": [{"d": None, "c": True}]}, '{"a":[{"c":true,"d":null}],"b":1}'),
        ({"<": "a && b > é\u2028\u2029"}, r'{"\u003c":"a \u0026\u0026 b \u003e é\u2028\u2029"}'),
        ([1.0, -0.0, 0.5, 100.0, "1.0"], '[1,-0,0.5,100,"1.0"]'),
        ([1e16, 1e20, 1e21, 1.5e300], "[10000000000000000,100000000000000000000,1e+21,1.5e+300]"),
        ([1e-5, 1e-6, 1e-7, 2.5e-10], "[0.00001,0.000001,1e-7,2.5e-10]"),
        (2.0, "2"),
    ],
)
def test_values_are_spelled_as_in_go(value, text):
    assert go_marshal.marshal(value).decode() == text


def test_compacting_keeps_order_numbers_and_escapes():
    text = b'{\n "b" : [1.0, 1E3],\t"a": " \\u00e9 &"\n}'
    assert go_marshal.compact(text) == rb'{"b":[1.0,1E3],"a":" \u00e9 \u0026"}'
