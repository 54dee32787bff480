import random
import tracemalloc
from collections.abc import Callable

import msgspec
import pytest

from pybernetes.cel import device_selectors
from pybernetes.formats import regexps
from pybernetes.formats.urls import urlsplit
from pybernetes.machinery import labels, names
from pybernetes.primitives import memo
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import MEMOIZED_BYTES_MAX, BoundedCache, memoized, size_of

MIB = 1 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    content: object


class Struct(msgspec.Struct, gc=False):
    name: str
    content: object


def retained_by(work: Callable[[], object]) -> int:
    memo.forget_memoized()
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("seed", range(20))
def test_size_includes_text_at_any_depth(seed: int) -> None:
    rng = random.Random(seed)
    value = rng.choice(["x" * MIB, b"x" * MIB, "\N{PILE OF POO}" * (MIB // 4)])
    value = rng.choice([frozenset([value]), {value: None}, value])
    for _ in range(rng.randrange(8)):
        value = rng.choice(
            [(value,), [value], {1: value}, Record(content=value), Struct("", value)]
        )
    assert MIB <= size_of(value) < MIB + 4_000


def test_size_of_a_cycle_is_above_the_limit() -> None:
    cycle: list[object] = ["x" * 1_000]
    cycle.append(cycle)
    assert size_of(cycle) > MEMOIZED_BYTES_MAX


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(10))
def test_bounded_cache_returns_the_last_value_or_none_and_stays_in_its_limit(seed: int) -> None:
    rng = random.Random(seed)
    cache = BoundedCache(10_000)
    last = {}
    for _ in range(300):
        key = rng.randrange(30)
        value = rng.randbytes(rng.choice([1, 100, 3_000, 20_000]))
        last[key] = cache.put(key, value)
        assert cache.get(key) == (value if len(value) < 10_000 else None)
        assert cache.items() <= last.items()
        assert sum(map(len, cache.values())) <= 10_000


def test_memoized_result_is_shared_until_it_is_forgotten() -> None:
    split = memoized(lambda text, *, by: text.split(by))
    first = split("a.b", by=".")
    assert split("a.b", by=".") is first
    assert split("a.b", by=",") == ["a.b"]
    memo.forget_memoized()
    assert split("a.b", by=".") == first
    assert split("a.b", by=".") is not first


def test_flood_of_one_function_does_not_evict_the_results_of_another() -> None:
    memo.forget_memoized()
    quiet = memoized(lambda text: [text])
    flooded = memoized(lambda text: len(text))
    first = quiet("a")
    for number in range(100):
        flooded(f"{number}".ljust(MIB))
    assert quiet("a") is first


@pytest.mark.core
@pytest.mark.parametrize("chars", [5_000, 50_000, MIB])
def test_memoized_functions_share_one_limit_for_keys_and_results(chars: int) -> None:
    functions = [memoized(lambda text: text.upper()) for _ in range(5)]
    functions.append(memoized(lambda text: lambda kept=text * 4: kept, lambda text: 4 * len(text)))

    def work() -> None:
        for number in range(2 * MEMOIZED_BYTES_MAX // chars // len(functions)):
            for function in functions:
                function(f"{number}".ljust(chars, "x"))

    assert retained_by(work) <= MEMOIZED_BYTES_MAX


@pytest.mark.core
def test_parsers_do_not_keep_large_inputs() -> None:
    def work() -> None:
        for number in range(20):
            text = f"{number}".ljust(MIB, "x")
            names.label_value_errors(text)
            urlsplit(f"https://example.com/{text}")
            with pytest.raises(regexps.RegexpError):
                regexps.compile(f"\\1{text}")

    assert retained_by(work) <= MEMOIZED_BYTES_MAX


def test_estimates_cover_parsed_selectors() -> None:
    device_selectors.compiled("true")
    expression = " || ".join(f'device.driver == "{number}"' for number in range(50))
    assert retained_by(lambda: device_selectors.compiled(expression)) <= memo._budget.total
    kept = []
    selector = ",".join(f"key{number} in (a{number},b)" for number in range(200))
    assert retained_by(lambda: kept.append(labels.parse(selector))) <= 1.5 * size_of(kept)
