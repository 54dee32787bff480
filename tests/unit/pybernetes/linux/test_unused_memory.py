from pathlib import Path

from pybernetes.linux import unused_memory


def clean_kib() -> int:
    lines = Path("/proc/self/smaps_rollup").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if "_Clean:" in line)


def test_release_drops_clean_file_backed_pages() -> None:
    before = clean_kib()
    unused_memory.release()
    assert clean_kib() < before
