"""Reads and copies files without filling their holes. Source: lseek(2)."""

import errno
import os
import shutil
from collections.abc import Iterator

COPY_CHUNK_BYTES = 256 << 10


def data_ranges(descriptor: int, size: int) -> Iterator[range]:
    """Yield the ranges of offsets below `size` that are not holes. Moves the file position."""
    end = 0
    while end < size:
        try:
            start = os.lseek(descriptor, end, os.SEEK_DATA)
            end = min(size, os.lseek(descriptor, start, os.SEEK_HOLE))
        except OSError as error:
            if error.errno == errno.EINVAL:  # the file system cannot tell, as in gVisor
                yield range(end, size)
            elif error.errno != errno.ENXIO:  # ENXIO: there is no more data
                raise
            return
        if start < end:
            yield range(start, end)


def read_data(descriptor: int, size: int, *, chunk_bytes_max: int) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and content of each chunk of data in the first `size` bytes of a file."""
    for data_range in data_ranges(descriptor, size):
        offset = data_range.start
        while offset < data_range.stop:
            content = os.pread(descriptor, min(chunk_bytes_max, data_range.stop - offset), offset)
            if not content:  # the file has shrunk meanwhile
                return
            yield offset, content
            offset += len(content)


def copy_file(source_path: str | bytes, target_path: str | bytes) -> None:
    """Copy a regular file with its holes, mode, times and extended attributes. Raises OSError."""
    with open(source_path, "rb", buffering=0) as source, open(target_path, "wb") as target:
        size = os.fstat(source.fileno()).st_size
        for offset, content in read_data(source.fileno(), size, chunk_bytes_max=COPY_CHUNK_BYTES):
            target.seek(offset)
            target.write(content)
        if target.tell() < size:  # the file ends with a hole
            target.truncate(size)
    shutil.copystat(source_path, target_path)
