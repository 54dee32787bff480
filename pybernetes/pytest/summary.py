"""What the plugin prints after the last test about faults that a passing test may hide."""

from collections.abc import Iterable, Iterator

EVENTS_INTRODUCTION = (
    "These failures happen on Kubernetes, even if the test has passed."
    " A message about an image's pull or VOLUME names only a risk:"
)
MESSAGES_MAX = 5
"""How many messages are printed for one test."""


class Summary:
    """The findings of a session. xdist can send both attributes from a worker as they are."""

    def __init__(self) -> None:
        self.notes: list[str] = []
        """What was not checked, such as a limit of this host."""
        self.messages_by_test: dict[str, list[str]] = {}

    def add_notes(self, lines: Iterable[str]) -> None:
        """Add the notes that are new."""
        self.notes += [line for line in lines if line not in self.notes]

    def add(self, test: str, messages: Iterable[str]) -> None:
        """Add the messages of a test's events."""
        self.messages_by_test.setdefault(test, []).extend(messages)

    def lines(self) -> Iterator[str]:
        """Yield the text to print; nothing if there is nothing to say."""
        yield from self.notes
        if self.messages_by_test:
            yield EVENTS_INTRODUCTION
        for test, messages in sorted(self.messages_by_test.items()):
            yield test
            yield from (f"  {message}" for message in messages[:MESSAGES_MAX])
            if len(messages) > MESSAGES_MAX:
                yield f"  and {len(messages) - MESSAGES_MAX} more"
