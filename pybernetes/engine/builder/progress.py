"""The output of a build: a title for each instruction, and below it what the instruction does."""

from collections.abc import Callable

TITLE_CHARACTERS_MAX = 160


class Progress:
    def __init__(self, print_line: Callable[[str], None]) -> None:
        self._print_line = print_line
        self._shown_once: set[str] = set()

    def announce(self, text: str, *, line: int, stage: str) -> None:
        """Show the title of an instruction. `stage` is empty if the Dockerfile has only one."""
        place = f"{stage}, line {line}" if stage else f"line {line}"
        title = " ".join(text.split())
        if len(title) > TITLE_CHARACTERS_MAX:
            title = title[:TITLE_CHARACTERS_MAX] + "..."
        self._print_line(f"[{place}] {title}")

    def show(self, text: str) -> None:
        """Show a line about the current instruction."""
        self._print_line(f"  {text}")

    def show_once(self, text: str) -> None:
        """Like `show`, unless this build has shown the same line before."""
        if text not in self._shown_once:
            self._shown_once.add(text)
            self.show(text)

    def warn(self, text: str) -> None:
        """Show a warning about the whole build."""
        self._print_line(f"warning: {text}")
