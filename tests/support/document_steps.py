"""The commands of a page's `<!-- runs: NAME -->` blocks, and their expected output."""

import dataclasses
import re

BLOCK = re.compile(r"<!-- runs: ([a-z ]+) -->\n```(console|sh)\n(.*?)```\n", re.DOTALL)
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
        is_match = len(lines) == len(patterns) and all(map(re.fullmatch, patterns, lines))
        assert is_match, f"{self.command}\nshould print {self.wanted}\nbut printed {lines}"


def steps(text: str, name: str) -> list[Step]:
    """Return the commands of all blocks with the given name, in order.

    An `sh` block has only commands, without prompts or output.
    """
    parsed: list[Step] = []
    for _, language, block in (each for each in BLOCK.findall(text) if each[0] == name):
        is_continuation = False
        for line in block.splitlines():
            if is_continuation:
                parsed[-1].command += "\n" + line
            elif language == "sh":
                parsed.append(Step(line, []))
            elif prompt := PROMPT.fullmatch(line):
                parsed.append(Step(prompt[2], [], prompt[1] or ""))
            else:
                parsed[-1].wanted.append(line)
            is_continuation = line.endswith("\\")
    return parsed
