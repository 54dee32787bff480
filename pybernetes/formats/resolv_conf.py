"""The settings of a DNS resolver. Source: resolv.conf(5); kubelet, `parseResolvConf`."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple


class Resolver(NamedTuple):
    """The settings of a resolv.conf."""

    servers: tuple[str, ...] = ()
    searches: tuple[str, ...] = ()
    options: tuple[str, ...] = ()

    @property
    def text(self) -> str:
        """The contents of the file."""
        lines = [f"search {' '.join(self.searches)}"] if self.searches else []
        lines += [f"nameserver {server}" for server in self.servers]
        if self.options:
            lines.append(f"options {' '.join(self.options)}")
        return "".join(f"{line}\n" for line in lines)


def parse(text: str) -> Resolver:
    """Parse a resolv.conf; the last search line and the last option of each name win.

    As in the kubelet, a server is any word, and `domain` lines are ignored.
    """
    searches: tuple[str, ...] = ()
    options: tuple[str, ...] = ()
    for _, words in _numbered_lines(text):
        match words:
            case ["search", *values]:
                searches = tuple(domain.removesuffix(".") for domain in values if domain != ".")
            case ["options", *values]:
                options = merge_options((*options, *values))
    return Resolver(tuple(servers_by_line(text).values()), searches, options)


def servers_by_line(text: str) -> dict[int, str]:
    """Return the server of each `nameserver` line, by the number of that line."""
    return {
        number: words[1]
        for number, words in _numbered_lines(text)
        if len(words) > 1 and words[0] == "nameserver"
    }


def merge_options(options: Iterable[str]) -> tuple[str, ...]:
    """Merge options; the last one of each name wins."""
    return tuple({option.partition(":")[0]: option for option in options}.values())


def _numbered_lines(text: str) -> Iterator[tuple[int, list[str]]]:
    """Yield the words of each line. Only a newline ends a line, and so a comment."""
    return enumerate((line.split() for line in text.split("\n")), start=1)
