"""A comparison that adds nulls on its way finds what one of the complete objects finds."""

from random import Random

import pytest

from pybernetes.schema import apply, scheme
from pybernetes.schema.nulls import has_nulls, with_nulls
from pybernetes.schema.shapes import of_type
from tests.support.random_trees import tree_of

TYPES = [each.type for each in scheme.load().resources() if has_nulls(each.type)]


def mixed(one, other, random):
    """Return a tree with parts of both, so that the comparison goes deep."""
    if isinstance(one, dict) and isinstance(other, dict):
        kept = {key: value for key, value in (one | other).items() if random.random() < 0.9}
        return {key: mixed(one.get(key, kept[key]), kept[key], random) for key in kept}
    if isinstance(one, list):
        return [mixed(*pair, random) for pair in zip(one, [*other, *one], strict=False)]
    return one


def differences(*arguments, **options):
    try:
        return apply.compare(*arguments, **options)
    except ValueError as error:  # a list item without keys
        return str(error)


@pytest.mark.sampled
@pytest.mark.parametrize("type_", TYPES, ids=lambda each: each.name)
def test_nulls_need_not_be_added_beforehand(type_):
    random = Random(type_.name)
    shape = of_type(type_)
    for _ in range(8):
        old = tree_of(type_, random, density=0.5)
        new = mixed(old, tree_of(type_, random, density=0.5), random)
        expected = differences(shape, with_nulls(type_, old), with_nulls(type_, new))
        assert differences(shape, old, new, nulls=True) == expected
