import pytest

from pybernetes.console.core.log_lines import LINE_BYTES_MAX, TRUNCATION_MARK, Lines


@pytest.mark.parametrize("size", [1, 1000, LINE_BYTES_MAX, 10 * LINE_BYTES_MAX])
def test_line_splitting_is_independent_of_chunk_size(size: int) -> None:
    longest = "x" * LINE_BYTES_MAX
    log = f"é\r\n\n{longest}\n{longest * 2}\n".encode() + b"\xff last"
    lines = Lines()
    actual = [
        line
        for offset in range(0, len(log), size)
        for line in lines.feed(log[offset : offset + size])
    ]
    assert actual + lines.end() == ["é", "", longest, longest + TRUNCATION_MARK, "\ufffd last"]
