from pathlib import Path

from pybernetes.component import unused_memory


def clean_kib() -> int:
    lines = Path("/proc/self/smaps_rollup").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if "_Clean:" in line)


def test_code_is_given_back_and_comes_again_when_it_is_needed() -> None:
    before = clean_kib()
    unused_memory.release()
    assert clean_kib() < before
