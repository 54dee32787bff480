"""Text in aligned columns."""

from collections.abc import Iterable, Iterator, Sequence


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> Iterator[str]:
    """Yield the lines of a table."""
    all_rows = [header, *rows]
    widths = [max(len(row[column]) for row in all_rows) + 3 for column in range(len(header))]
    for row in all_rows:
        yield "".join(text.ljust(width) for text, width in zip(row, widths, strict=True)).rstrip()
