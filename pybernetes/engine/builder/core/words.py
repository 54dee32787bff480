"""Removes the quotes of a Dockerfile's words, and substitutes their variables. Pure.

    $NAME, ${NAME}          the value; empty if the variable is not set
    ${NAME-word}            the value, or `word` if the variable is not set
    ${NAME+word}            `word` if the variable is set
    ${NAME?message}         the value, or an error if the variable is not set
    ${NAME#pattern}         the value without its shortest matching prefix; `##` for the longest
    ${NAME%pattern}         the value without its shortest matching suffix; `%%` for the longest
    ${NAME/pattern/word}    the value with its first match replaced; `//` for every match

With `:-`, `:+` and `:?`, an empty variable counts as not set. A pattern may have `*` and `?`.
Source: Dockerfile reference, "Environment replacement".
"""

import re
from collections.abc import Mapping

DEFAULT_ESCAPE = "\\"
VARIABLE_NAME = re.compile(r"\d+|[-@*#?$!]|\w*")
"""The name after a `$`: a number, a special shell parameter such as `@`, or a word, if any."""
OPERATOR = re.compile(r":?[-+?]|##?|%%?|//?|\}")
"""What may follow the name inside `${…}`."""
END_OF_TEXT = ""
CHARACTERS_MAX = 1 << 20
"""The longest result: a few lines that each double a variable would otherwise fill the memory."""


def quoted_pattern(escape: str) -> str:
    """Return a regular expression for a text in quotes, or for one escaped character."""
    escape = re.escape(escape)
    single_quoted = r"'[^']*'"
    double_quoted = rf'"(?:{escape}.|[^"{escape}])*"'
    return f"{single_quoted}|{double_quoted}|{escape}."


def expand(
    word: str, env: Mapping[str, str], escape: str = DEFAULT_ESCAPE, *, keeps_quotes: bool = False
) -> str:
    """Return the value of a word. Raises ValueError.

    With `keeps_quotes`, quotes are ordinary text, as in a here-document.
    """
    reader = _WordReader(word, env, escape=escape, keeps_quotes=keeps_quotes)
    try:
        return reader.read_until(END_OF_TEXT)
    except RecursionError:
        raise ValueError("its substitutions are nested too deeply") from None


class _WordReader:
    """A recursive descent parser. Each `read` method consumes some text, and returns its value."""

    def __init__(
        self, text: str, env: Mapping[str, str], *, escape: str, keeps_quotes: bool
    ) -> None:
        self._text = text
        self._env = env
        self._escape = escape
        self._keeps_quotes = keeps_quotes
        self._position = 0

    def read_until(self, terminator: str, *, keeps_escapes: bool = False) -> str:
        """Read up to and including the character `terminator`, which is not part of the value.

        With `keeps_escapes`, an escaped character keeps a backslash before it, so that a pattern
        can tell a literal `*` from a wildcard.
        """
        in_double_quotes = terminator == '"'
        parts = []
        length = 0
        while (character := self._read_character()) != terminator:
            if character == END_OF_TEXT:
                raise ValueError(f"{terminator} is missing in {self._text}")
            if character == "$":
                part = self._read_variable()
            elif character == self._escape:
                part = self._read_escaped(in_double_quotes, keeps_escapes)
            elif self._keeps_quotes or in_double_quotes:
                part = character
            elif character == '"':
                part = self.read_until('"')
            elif character == "'":
                part = self._read_single_quoted()
            else:
                part = character
            parts.append(part)
            length += len(part)
            _check_length(length)
        return "".join(parts)

    def _peek(self) -> str:
        return self._text[self._position : self._position + 1]

    def _read_character(self) -> str:
        character = self._peek()
        self._position += len(character)
        return character

    def _read_match(self, regex: re.Pattern[str]) -> str:
        match = regex.match(self._text, self._position)
        if match is None:
            return ""
        self._position = match.end()
        return match.group()

    def _read_escaped(self, in_double_quotes: bool, keeps_escapes: bool) -> str:
        if in_double_quotes and self._peek() not in ('"', "$", self._escape):
            return self._escape  # as in a shell, it escapes nothing else in double quotes
        if keeps_escapes:
            return "\\" + self._read_character()
        return self._read_character()

    def _read_single_quoted(self) -> str:
        start = self._position
        end = self._text.find("'", start)
        if end < 0:
            raise ValueError(f"' is missing in {self._text}")
        self._position = end + 1
        return self._text[start:end]

    def _read_variable(self) -> str:
        """Read what follows a `$`."""
        if self._peek() == "{":
            self._read_character()
            return self._read_braced_variable()
        name = self._read_match(VARIABLE_NAME)
        return self._env.get(name, "") if name else "$"

    def _read_braced_variable(self) -> str:
        name = self._read_match(VARIABLE_NAME)
        operator = self._read_match(OPERATOR)
        if not (name and operator):
            raise ValueError(f"bad substitution in {self._text}")
        value = self._env.get(name, "")
        match operator:
            case "}":
                return value
            case "/" | "//":
                pattern = self.read_until("/", keeps_escapes=True)
                replacement = self.read_until("}", keeps_escapes=True)
                return _replace(value, pattern, replacement, only_first=operator == "/")
            case "#" | "##":
                pattern = self.read_until("}", keeps_escapes=True)
                return _remove_prefix(value, _split_pattern(pattern), longest=operator == "##")
            case "%" | "%%":
                pattern = self.read_until("}", keeps_escapes=True)
                return _remove_suffix(value, _split_pattern(pattern), longest=operator == "%%")
            case _:
                return self._evaluate_conditional(name, operator, word=self.read_until("}"))

    def _evaluate_conditional(self, name: str, operator: str, word: str) -> str:
        """Evaluate an operator that depends on whether a variable is set."""
        is_set = name in self._env
        if operator.startswith(":"):
            is_set = bool(self._env.get(name))
        if operator.endswith("+"):
            return word if is_set else ""
        if is_set:
            return self._env[name]
        if operator.endswith("?"):
            raise ValueError(f"{name}: {word or 'must be set'}")
        return word


def _replace(value: str, pattern: str, replacement: str, *, only_first: bool) -> str:
    regex = _compile_pattern(_split_pattern(pattern), longest=True)
    _check_length(len(replacement) * len(regex.findall(value)))
    # With a function, `sub` does not interpret backslashes in the replacement.
    return regex.sub(lambda _: replacement, value, count=1 if only_first else 0)


def _remove_prefix(value: str, tokens: list[str], *, longest: bool) -> str:
    prefix = _compile_pattern(tokens, longest=longest).match(value)
    return value[prefix.end() :] if prefix else value


def _remove_suffix(value: str, tokens: list[str], *, longest: bool) -> str:
    # A regular expression cannot find the shortest suffix, so reverse the value and the pattern,
    # and remove a prefix.
    reversed_rest = _remove_prefix(value[::-1], tokens[::-1], longest=longest)
    return reversed_rest[::-1]


def _split_pattern(pattern: str) -> list[str]:
    """Split a pattern into tokens: wildcards, characters and escaped characters."""
    # `**` matches the same as `*`, but would make the regular expression backtrack.
    with_single_stars = re.sub(r"(?<!\\)\*+", "*", pattern)
    return re.findall(r"(?s)\\.|.", with_single_stars)


def _compile_pattern(tokens: list[str], *, longest: bool) -> re.Pattern[str]:
    parts = []
    for token in tokens:
        if token == "*":
            parts.append(".*" if longest else ".*?")
        elif token == "?":
            parts.append(".")
        else:
            parts.append(re.escape(token[-1]))  # the character, without any backslash before it
    return re.compile("".join(parts))


def _check_length(length: int) -> None:
    if length > CHARACTERS_MAX:
        raise ValueError(f"a value has more than {CHARACTERS_MAX} characters")
