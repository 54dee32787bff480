import pytest

from pybernetes.cel.errors import EvaluationError
from pybernetes.cel.libraries.patterns import find, find_all


def test_find_and_find_all_return_regex_matches() -> None:
    assert find("abc 123", "[0-9]+") == "123"
    assert find("abc", "[0-9]+") == ""
    assert find_all("123 abc 456", "[0-9]+") == ["123", "456"]
    assert find_all("123 abc 456", "[0-9]+", 1) == ["123"]
    assert find_all("123 abc 456", "[0-9]+", 0) == []
    assert find_all("12a", "[0-9]*") == ["12", ""]


def test_invalid_regex_is_an_evaluation_error() -> None:
    with pytest.raises(EvaluationError, match="Illegal regex: error parsing regexp"):
        find("abc", "(")
