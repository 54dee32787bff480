"""Reads the values of an Ingress's annotations: `Reader`, and the conversions to pass to it.

For example, `Reader(annotations)("ssl-redirect", boolean, True)` reads the annotation
`nginx.ingress.kubernetes.io/ssl-redirect`.
"""

import re
from collections.abc import Callable, Mapping

from pybernetes.contracts.ingress_annotations import NGINX, checked

from ..gateway import variables
from .references import Invalid


class Reader:
    """Checks the form of annotations and converts them; each error names its annotation."""

    def __init__(self, annotations: Mapping[str, str]) -> None:
        self._annotations = annotations

    def __call__[V](
        self, name: str, convert: Callable[[str], V], default: V, prefix: str = NGINX
    ) -> V:
        """Return an annotation's converted value, or `default` if it is not set. Raises Invalid."""
        text = self._annotations.get(prefix + name)
        try:
            return default if text is None else convert(checked(prefix + name, text))
        except (Invalid, ValueError) as error:
            raise invalid(name, str(error), prefix) from error


def invalid(name: str, cause: str, prefix: str = NGINX) -> Invalid:
    """Return the error for an annotation."""
    return Invalid(f'annotation "{prefix}{name}": {cause}', "InvalidAnnotation")


def boolean(text: str) -> bool:
    return text.lower() in ("true", "t", "1")


def seconds(text: str) -> int:
    return int(text.removesuffix("s"))


def items(text: str) -> list[str]:
    """Return the elements of a comma-separated list."""
    return [item.strip() for item in text.split(",") if item.strip()]


def matching(pattern: str, description: str) -> Callable[[str], str]:
    """Return a conversion that returns its text unchanged if it matches, or raises Invalid."""

    def check(text: str) -> str:
        if not re.fullmatch(pattern, text, re.ASCII):
            raise Invalid(f"{text!r} must be {description}")
        return text

    return check


def template(text: str) -> str:
    """Return a header value that may have nginx variables. Raises Invalid."""
    if unknown := variables.unknown(text):
        raise Invalid(f"the nginx variable {unknown[0]} is not supported")
    return matching(r"[ -~]*", "printable ASCII")(text)
