"""Text in aligned columns."""

from collections.abc import Iterable, Iterator, Sequence


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> Iterator[str]:
    """Yield the lines of a table."""
    every = [head, *rows]
    widths = [max(len(row[at]) for row in every) + 3 for at in range(len(head))]
    for row in every:
        yield "".join(text.ljust(width) for text, width in zip(row, widths, strict=True)).rstrip()
