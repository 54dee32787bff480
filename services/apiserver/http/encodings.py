"""Accept-Encoding: whether a client accepts a compressed response. Source: RFC 9110, 12.5.3."""

from pybernetes.primitives.memo import memoized


@memoized
def accepts_gzip(accept_encoding: str) -> bool:
    """Return whether an `Accept-Encoding` header allows gzip; `gzip;q=0` does not."""
    wildcard = False
    for part in accept_encoding.lower().split(","):
        coding, *parameters = [token.strip() for token in part.split(";")]
        if coding in ("gzip", "x-gzip"):
            return _quality(parameters) > 0
        if coding == "*":
            wildcard = _quality(parameters) > 0
    return wildcard


def _quality(parameters: list[str]) -> float:
    for parameter in parameters:
        name, _, value = parameter.partition("=")
        if name.strip() == "q":
            try:
                return float(value)
            except ValueError:
                return 0.0
    return 1.0
