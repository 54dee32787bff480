"""The commands of a page's `<!-- runs: NAME -->` blocks, and their expected output."""

import dataclasses
import re

BLOCK = re.compile(r"<!-- runs: ([a-z ]+) -->\n```console\n(.*?)```\n", re.DOTALL)
PROMPT = re.compile(r"(?:\$|([a-z]+)#) (.*)")


@dataclasses.dataclass
class Step:
    """One command and its documented output, in which `...` matches any text."""

    command: str
    wanted: list[str]
    machine: str = ""
    """The host name in a prompt such as `one# `."""

    def check(self, lines: list[str]) -> None:
        """Assert that `lines` match the expected output."""
        patterns = [
            ".+".join(map(re.escape, line.split("..."))) if line else "" for line in self.wanted
        ]
        is_right = len(lines) == len(patterns) and all(map(re.fullmatch, patterns, lines))
        assert is_right, f"{self.command}\nshould print {self.wanted}\nbut printed {lines}"


def steps(text: str, name: str) -> list[Step]:
    """Return the commands of all blocks with the given name, in order."""
    found: list[Step] = []
    for block in (block for its, block in BLOCK.findall(text) if its == name):
        goes_on = False
        for line in block.splitlines():
            if goes_on:
                found[-1].command += "\n" + line
            elif prompt := PROMPT.fullmatch(line):
                found.append(Step(prompt[2], [], prompt[1] or ""))
            else:
                found[-1].wanted.append(line)
            goes_on = line.endswith("\\")
    return found
