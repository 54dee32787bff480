"""The peaks that are inferred from a resident size and a count of page faults."""

import random

import pytest

from pybernetes.engine.shim.memory.peaks import (
    FAULT_AROUND_BYTES,
    PAGE_BYTES,
    Largest,
    Sample,
    Unseen,
    peak_at_exit,
    peak_between,
)
from pybernetes.engine.shim.memory.requests import Totals

pytestmark = pytest.mark.skipif(PAGE_BYTES != 4096, reason="the cases assume pages of 4 KiB")

MIB = 1 << 20
FAULTS_PER_MIB = MIB // PAGE_BYTES
AT_REST = Sample(resident=8 * MIB, peak=8 * MIB, anonymous=3 * MIB, faults=900, has_executed=True)
SHIM = Totals(peak_bytes=12 * MIB, faults=1500)


@pytest.mark.parametrize("seed", range(50))
def test_a_released_peak_is_exactly_its_anonymous_part(seed):
    chance = random.Random(seed)
    anonymous_bytes = chance.choice([0, chance.randrange(1, 500) * MIB])
    file_bytes = chance.randrange(1, 5000) * MIB
    after = AT_REST._replace(
        peak=AT_REST.resident + anonymous_bytes + file_bytes,
        faults=AT_REST.faults + anonymous_bytes // PAGE_BYTES + file_bytes // FAULT_AROUND_BYTES,
    )
    assert peak_between(AT_REST, after) == AT_REST.anonymous + anonymous_bytes


def test_many_faults_without_a_higher_peak_prove_nothing():
    assert peak_between(AT_REST, AT_REST._replace(faults=10**7)) == 0


def test_writes_to_a_mapped_file_are_no_peak():
    before = AT_REST._replace(writable_files=100 * MIB)
    after = AT_REST._replace(peak=108 * MIB, faults=AT_REST.faults + 100 * FAULTS_PER_MIB)
    assert peak_between(before, after) == AT_REST.anonymous


@pytest.mark.parametrize(
    ("peak_mib", "faulted_mib", "largest", "expected_mib"),
    [
        (100, 100, Largest(), 100),
        (12, 100, Largest(), 0),
        (100, 100, Largest(peak=100 * MIB), 0),
        (100, 500, Largest(peak=95 * MIB, files=90 * MIB), 10),
        (160, 10, Largest(), 0),
    ],
    ids=["never-sampled", "the-shims-own", "already-judged", "mostly-files", "a-mapped-file"],
)
def test_the_peak_of_a_reaped_process(peak_mib, faulted_mib, largest, expected_mib):
    faults = faulted_mib * FAULTS_PER_MIB
    totals = Totals(peak_bytes=peak_mib * MIB, faults=faults)
    peak_bytes = peak_at_exit(totals, Unseen(faults=faults), inherited=SHIM, largest=largest)
    assert peak_bytes == expected_mib * MIB
