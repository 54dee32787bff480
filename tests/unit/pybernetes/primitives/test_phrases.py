"""Lists of names for messages."""

from pybernetes.primitives.phrases import format_names


def test_the_last_name_follows_an_and():
    phrases = [format_names(names) for names in ([], ["a"], ["b", "a"], ["a", "b", "c"])]
    assert phrases == ["", "a", "a and b", "a, b and c"]


def test_many_names_are_shortened_and_sorted_by_number():
    names = [f"node-{number}" for number in range(1_200, 0, -1)]
    assert format_names(names) == "node-1, node-2, node-3, node-4, node-5 and 1,195 more"
    assert format_names(names, shown_max=2) == "node-1, node-2 and 1,198 more"
