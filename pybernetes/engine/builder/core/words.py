"""Removes the quotes of a Dockerfile's words, and substitutes their variables. Pure.

Source: Dockerfile reference, "Environment replacement".
"""

import re
from collections.abc import Mapping

NAME = re.compile(r"\d+|[-@*#?$!]|\w*")
MODIFIER = re.compile(r":?[-+?]|##?|%%?|//?|\}")
CHARACTERS_MAX = 1 << 20
"""The longest result: a few lines that each double a variable would otherwise fill the memory."""


def expand(word: str, env: Mapping[str, str], escape: str = "\\", *, quotes: bool = True) -> str:
    """Return the value of a word. Without `quotes`, those are ordinary text. Raises ValueError."""
    try:
        return _Reader(word, env, escape, quotes).until("")
    except RecursionError:
        raise ValueError("its substitutions are nested too deeply") from None


class _Reader:
    def __init__(self, text: str, env: Mapping[str, str], escape: str, quotes: bool) -> None:
        self._text, self._env, self._escape, self._quotes = text, env, escape, quotes
        self._at = 0

    def until(self, end: str, *, is_pattern: bool = False) -> str:
        """Read up to a character, which is empty for the end. A pattern keeps its escapes."""
        parts, size = [], 0
        while (character := self._next()) != end:
            if not character:
                raise ValueError(f"{end} is missing in {self._text}")
            if character == "$":
                character = self._variable()
            elif character == self._escape:
                if end != '"' or self._text.startswith(('"', "$", character), self._at):
                    character = ("\\" if is_pattern else "") + self._next()
            elif self._quotes and character == '"':
                character = self.until('"')
            elif self._quotes and character == "'" and end != '"':
                if (close := self._text.find("'", self._at)) < 0:
                    raise ValueError(f"' is missing in {self._text}")
                character, self._at = self._text[self._at : close], close + 1
            parts.append(character)
            size = _checked(size + len(character))
        return "".join(parts)

    def _next(self) -> str:
        self._at += 1
        return self._text[self._at - 1 : self._at]

    def _take(self, pattern: re.Pattern[str]) -> str:
        text = match[0] if (match := pattern.match(self._text, self._at)) else ""
        self._at += len(text)
        return text

    def _variable(self) -> str:
        if not self._text.startswith("{", self._at):
            return self._env.get(name, "") if (name := self._take(NAME)) else "$"
        self._at += 1
        name, modifier = self._take(NAME), self._take(MODIFIER)
        value = self._env.get(name, "")
        if not (name and modifier):
            raise ValueError(f"bad substitution in {self._text}")
        if modifier == "}":
            return value
        if modifier[0] == "/":
            pattern = _regex(self.until("/", is_pattern=True), is_greedy=True)
            new, count = self.until("}", is_pattern=True), int(modifier == "/")
            _checked(len(new) * len(pattern.findall(value)))
            return pattern.sub(lambda _: new, value, count)
        if modifier[0] in "#%":
            step = 1 if modifier[0] == "#" else -1
            word = self.until("}", is_pattern=True)
            match = _regex(word, step, is_greedy=len(modifier) == 2).match(value[::step])
            return value[::step][match.end() if match else 0 :][::step]
        word, is_set = self.until("}"), bool(value) if modifier[0] == ":" else name in self._env
        if modifier[-1] == "+":
            return word if is_set else ""
        if modifier[-1] == "?" and not is_set:
            raise ValueError(f"{name}: {word or 'must be set'}")
        return value if is_set else word


def _regex(pattern: str, step: int = 1, *, is_greedy: bool) -> re.Pattern[str]:
    """Translate a pattern with * and ?; with `step` -1, for reversed text."""
    wildcards = {"*": ".*" if is_greedy else ".*?", "?": "."}
    tokens = re.findall(r"(?s)\\.|.", re.sub(r"(?<!\\)\*+", "*", pattern))[::step]
    return re.compile("".join(wildcards.get(each) or re.escape(each[-1]) for each in tokens))


def _checked(size: int) -> int:
    if size > CHARACTERS_MAX:
        raise ValueError(f"a value has more than {CHARACTERS_MAX} characters")
    return size
