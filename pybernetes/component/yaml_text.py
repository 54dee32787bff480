"""Configuration files in YAML or JSON, read as the API server reads a request body."""

from pathlib import Path
from typing import Any

from pybernetes.formats import yaml_values


def read(file: Path, *, strict: bool = True) -> Any:
    """Return the value in a file. Raises ValueError, which names the line but not the file."""
    try:
        raw = file.read_bytes()
    except OSError as error:
        raise ValueError(error.strerror or str(error)) from error
    return parse(raw, strict=strict)


def parse(text: str | bytes, *, strict: bool = True) -> Any:
    """Parse YAML or JSON text. Raises ValueError, with a one-line message and the position.

    If `strict`, a key may appear only once in a mapping.
    """
    try:
        raw = yaml_values.utf8(text)
        documents = [
            (line, value) for line, value in yaml_values.documents(raw) if value is not None
        ]
    except yaml_values.YamlError as error:
        # A syntax error has the prefix of Go's YAML library, which would be redundant here.
        raise ValueError(f"not YAML: {str(error).removeprefix('yaml: ')}") from None
    if len(documents) > 1:
        line, _ = documents[1]
        raise ValueError(f"line {line}: expected a single document, but found another")
    if strict and (messages := yaml_values.duplicate_keys(raw)):
        first_line = messages[0].splitlines()[0]  # the quoted key may span several lines
        raise ValueError(first_line.strip())
    if not documents:
        return None
    _, value = documents[0]
    return value
