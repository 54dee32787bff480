"""Finding a file's data where the file system cannot tell it from holes."""

from pathlib import Path

from pybernetes.linux import sparse_files


def test_a_file_without_seek_data_is_read_whole() -> None:
    path = Path("/proc/version")  # which refuses SEEK_DATA, as gVisor's tmpfs does
    content = path.read_bytes()
    with path.open("rb") as file:
        chunks = list(sparse_files.read_data(file.fileno(), len(content), chunk_bytes_max=4096))
    assert chunks == [(0, content)]
