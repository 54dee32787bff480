import pytest

from pybernetes.cel.errors import EvaluationError
from pybernetes.cel.libraries import quantities
from pybernetes.cel.libraries.quantities import parse


def test_quantities_compare_by_amount() -> None:
    assert parse("200M") == parse("0.2G")
    assert quantities.compare(parse("50M"), parse("50Mi")) == -1
    assert quantities.compare(parse("50Mi"), parse("50M")) == 1
    assert quantities.sign(parse("-1m")) == -1


def test_quantities_can_be_added_to_integers_and_quantities() -> None:
    result = quantities.subtract(quantities.add(parse("50k"), 20), parse("100k"))
    assert quantities.as_integer(quantities.subtract(result, -50_000)) == 20
    assert quantities.add(parse("50k"), parse("20")) == parse("50.02k")


@pytest.mark.parametrize(
    ("text", "is_integer"),
    [
        ("50", True),
        ("50k", True),
        ("10Ti", True),
        ("1.5k", True),
        ("0", True),
        ("1.0", False),
        ("1000m", False),
        ("1Pi", False),
        ("1.5Gi", False),
        ("10E", False),
        ("9999999999999999999999999999999999999G", False),
    ],
)
def test_is_integer_depends_on_the_notation(text: str, is_integer: bool) -> None:
    assert quantities.is_integer(parse(text)) is is_integer


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("10Mo", "quantities must match the regular expression"),
        ("10Mm", "unable to parse quantity's suffix"),
    ],
)
def test_invalid_quantity_is_rejected(text: str, message: str) -> None:
    assert not quantities.is_quantity(text)
    with pytest.raises(EvaluationError, match=message):
        parse(text)
