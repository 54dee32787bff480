import msgspec
import pytest

from pybernetes.testbed.core import kuttl


@pytest.mark.parametrize(
    ("expected", "actual", "message"),
    [
        ([{"a": 1.0}], [{"a": 1, "b": 2}], ""),
        ([1], [1, 2], "x has length 2, expected 1"),
        ([1, 2], [2, 1], "x[0] is 2, expected 1"),
        ({"a": None}, {}, "x.a is not set, expected null"),
        (True, 1, "x is 1, expected true"),
        (1, "1", 'x is "1", expected 1'),
        ({}, [], "x is [], expected {}"),
    ],
)
def test_maps_match_as_subsets_and_lists_by_item(
    expected: object, actual: object, message: str
) -> None:
    assert kuttl.mismatch({"x": expected}, {"x": actual}) == message


@pytest.mark.parametrize(
    ("values", "as_assert", "as_error"),
    [
        ([], "Pod with labels a=b is missing", ""),
        ([3, 2], "Pod with labels a=b: x is 2, expected 1", ""),
        ([2, 1], "", "Pod with labels a=b matches, but must not"),
    ],
)
def test_one_matching_object_decides(values: list[int], as_assert: str, as_error: str) -> None:
    pods = kuttl.Reference("v1", "Pod", labels={"a": "b"})
    found = [{"x": x} for x in values]
    assert kuttl.violation(pods, {"x": 1}, found, is_error=False) == as_assert
    assert kuttl.violation(pods, {"x": 1}, found, is_error=True) == as_error


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (
            "k '$NAMESPACE b' $UNSET $$A | $(x)",
            ["k", "ns b", "$A", "|", "$(x)", "--namespace", "ns"],
        ),
        ("k -n ${NAMESPACE}2 a#b # it's", ["k", "-n", "ns2", "a#b"]),
        (r'''k --namespace=b "\"\a' #"''', ["k", "--namespace=b", "\"a' #"]),
    ],
)
def test_a_command_is_expanded_and_split_without_a_shell(text: str, words: list[str]) -> None:
    assert kuttl.Command(text, namespaced=True).arguments({"NAMESPACE": "ns"}) == words


def test_all_expressions_of_assert_all_and_one_of_assert_any_must_be_true() -> None:
    checks = kuttl.TestAssert(
        resource_refs=(kuttl.Reference("v1", "Pod", "a", ref="o"),),
        assert_all=(kuttl.Expression("o.x < 2"),),
        assert_any=(kuttl.Expression("o.y"), kuttl.Expression("o.x > 0")),
    )
    assert [checks.describe_failures(checks.programs(), {"o": {"x": x}}) for x in range(3)] == [
        "assertAny: o.y: no such key: y; o.x > 0 is not true",
        "",
        "assertAll: o.x < 2 is not true",
    ]


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ({"timeout": -1}, "must not be negative"),
        ({"resourceRefs": [{"apiVersion": "v1", "kind": "Pod"}]}, "needs a name and a ref"),
        ({"commands": [{"script": "true", "namespaced": True}]}, "cannot be namespaced"),
    ],
)
def test_an_invalid_test_assert_is_refused(members, message):
    with pytest.raises(msgspec.ValidationError, match=message):
        msgspec.convert(members, kuttl.TestAssert)


def test_a_script_runs_in_a_shell_and_a_command_needs_its_variables():
    assert kuttl.Check(script="a | b").arguments({}) == ["sh", "-c", "a | b"]
    with pytest.raises(ValueError, match="variables are not set"):
        kuttl.Check(command="$EDITOR").arguments({})
