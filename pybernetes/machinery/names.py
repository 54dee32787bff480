"""Name validation, and the random suffixes of generateName.

The messages are those of Kubernetes.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/validation/validation.go.
"""

import re
from functools import cache

from pybernetes.primitives.memo import memoized

DNS1123_LABEL_LENGTH_MAX = 63
DNS1123_SUBDOMAIN_LENGTH_MAX = 253
GENERATED_SUFFIX_LENGTH = 5
PORT_MAX = 65_535

_NAME_LENGTH_MAX = 63
_PORT_NAME_LENGTH_MAX = 15

# These patterns are quoted in the error messages. The `_RULE` texts below say them in words.
_DNS_LABEL = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_SUBDOMAIN = rf"{_DNS_LABEL}(\.{_DNS_LABEL})*"
_SEARCH_LABEL = r"_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?"
_SEARCH_DOMAIN = rf"{_SEARCH_LABEL}(\.{_SEARCH_LABEL})*"
_DNS1035 = r"[a-z]([-a-z0-9]*[a-z0-9])?"
_QUALIFIED_NAME = r"([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]"
_LABEL_VALUE = rf"({_QUALIFIED_NAME})?"
_CONFIG_KEY = r"[-._a-zA-Z0-9]+"
_C_IDENTIFIER = r"[A-Za-z_][A-Za-z0-9_]*"
_LEGACY_ENV = r"[-._a-zA-Z][-._a-zA-Z0-9]*"
_HTTP_HEADER = r"[-A-Za-z0-9]+"
_REASON = r"[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?"
_WILDCARD = rf"\*\.{_SUBDOMAIN}"

_ENDS_RULE = "must start and end with an alphanumeric character"
_DNS_LABEL_RULE = (
    "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', "
    f"and {_ENDS_RULE}"
)
_SUBDOMAIN_RULE = (
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, "
    f"'-' or '.', and {_ENDS_RULE}"
)
_SEARCH_RULE = (
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, "
    f"'_', '-' or '.', and {_ENDS_RULE}"
)
_DNS1035_RULE = (
    "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with "
    "an alphabetic character, and end with an alphanumeric character"
)
_QUALIFIED_RULE = f"must consist of alphanumeric characters, '-', '_' or '.', and {_ENDS_RULE}"
_LABEL_VALUE_RULE = (
    "a valid label must be an empty string or consist of alphanumeric characters, "
    f"'-', '_' or '.', and {_ENDS_RULE}"
)
_USUAL_CONFIG_KEY = "[a-zA-Z0-9][-._a-zA-Z0-9]{0,62}"
"""Matches most config keys, and only valid ones, so a match needs no further check."""
_CONFIG_KEY_RULE = "a valid config key must consist of alphanumeric characters, '-', '_' or '.'"
_WILDCARD_RULE = (
    "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which "
    "must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric "
    "character"
)
_LEGACY_ENV_RULE = (
    "a valid environment variable name must consist of alphabetic characters, digits, '_', '-', "
    "or '.', and must not start with a digit"
)
_ENV_RULE = (
    "a valid environment variable name must consist only of printable ASCII characters other than "
    "'='"
)

Messages = tuple[str, ...]
"""Validation errors; empty if the name is valid."""


@memoized
def dns1123_label_errors(value: str) -> Messages:
    """Check a DNS label, such as a namespace or container name."""
    messages = _check(
        value, DNS1123_LABEL_LENGTH_MAX, _DNS_LABEL, _DNS_LABEL_RULE, "my-name", "123-abc"
    )
    if "." in value and re.fullmatch(_SUBDOMAIN, value):
        return (*messages[:-1], "must not contain dots")  # in place of the regex's message
    return messages


def dns1123_subdomain_errors(value: str) -> Messages:
    """Check a DNS subdomain, the name format of most kinds."""
    return _check(value, DNS1123_SUBDOMAIN_LENGTH_MAX, _SUBDOMAIN, _SUBDOMAIN_RULE, "example.com")


def search_domain_errors(value: str) -> Messages:
    """Check a DNS search domain: a subdomain that may contain underscores."""
    return _check(value, DNS1123_SUBDOMAIN_LENGTH_MAX, _SEARCH_DOMAIN, _SEARCH_RULE, "example.com")


def dns1035_label_errors(value: str) -> Messages:
    """Check a label that must start with a letter, as Services once had to."""
    return _check(value, DNS1123_LABEL_LENGTH_MAX, _DNS1035, _DNS1035_RULE, "my-name", "abc-123")


def wildcard_dns1123_subdomain_errors(value: str) -> Messages:
    """Check a host such as `*.example.com`."""
    return _check(value, DNS1123_SUBDOMAIN_LENGTH_MAX, _WILDCARD, _WILDCARD_RULE, "*.example.com")


def path_segment_errors(value: str) -> Messages:
    """Check the name of an RBAC object: anything that can be one segment of a URL's path."""
    if value in (".", ".."):
        return (f"may not be '{value}'",)
    return tuple(f"may not contain '{char}'" for char in "/%" if char in value)


@memoized
def qualified_name_errors(value: str) -> Messages:
    """Check the key of a label or an annotation: `[prefix/]name`."""
    prefix, slash, name = value.rpartition("/")
    if "/" in prefix:
        rule = _regex_error(_QUALIFIED_RULE, _QUALIFIED_NAME, "MyName", "my.name", "123-abc")
        return (
            f"a qualified name {rule} with an optional DNS subdomain prefix and '/' "
            "(e.g. 'example.com/MyName')",
        )
    messages: list[str] = []
    if slash and not prefix:
        messages.append("prefix part must be non-empty")
    elif slash:
        messages += [f"prefix part {message}" for message in dns1123_subdomain_errors(prefix)]
    if not name:
        messages.append("name part must be non-empty")
    elif len(name) > _NAME_LENGTH_MAX:
        messages.append(f"name part {_too_long(_NAME_LENGTH_MAX)}")
    if not re.fullmatch(_QUALIFIED_NAME, name):
        rule = _regex_error(_QUALIFIED_RULE, _QUALIFIED_NAME, "MyName", "my.name", "123-abc")
        messages.append(f"name part {rule}")
    return tuple(messages)


@memoized
def label_value_errors(value: str) -> Messages:
    return _check(
        value, _NAME_LENGTH_MAX, _LABEL_VALUE, _LABEL_VALUE_RULE, "MyValue", "my_value", "12345"
    )


def config_key_errors(value: str) -> Messages:
    """Check a key of a ConfigMap's or a Secret's data, which becomes a file's name."""
    if _compiled(_USUAL_CONFIG_KEY).fullmatch(value):  # the fast path
        return ()
    messages = _check(
        value,
        DNS1123_SUBDOMAIN_LENGTH_MAX,
        _CONFIG_KEY,
        _CONFIG_KEY_RULE,
        "key.name",
        "KEY_NAME",
        "key-name",
    )
    if value in (".", ".."):
        return (*messages, f"must not be '{value}'")
    if value.startswith(".."):
        return (*messages, "must not start with '..'")
    return messages


@memoized
def legacy_env_var_name_errors(value: str) -> Messages:
    """Check the name of an environment variable as Kubernetes did before 1.32."""
    if value == "." or value.startswith(".."):
        return ("must not be '.' or start with '..'",)
    examples = ("my.env-name", "MY_ENV.NAME", "MyEnvName1")
    # This name has no maximum length, so its own length is passed as the limit.
    return _check(value, len(value), _LEGACY_ENV, _LEGACY_ENV_RULE, *examples)


def env_var_name_errors(value: str) -> Messages:
    """Check the name of an environment variable."""
    if not value:
        return ("environment variable name must be non-empty",)
    if not (value.isascii() and value.isprintable()) or "=" in value:
        return (_ENV_RULE,)
    return ()


@memoized
def http_header_name_errors(value: str) -> Messages:
    if re.fullmatch(_HTTP_HEADER, value):
        return ()
    rule = "a valid HTTP header must consist of alphanumeric characters or '-'"
    return (_regex_error(rule, _HTTP_HEADER, "X-Header-Name"),)


def c_identifier_errors(value: str) -> Messages:
    if re.fullmatch(_C_IDENTIFIER, value):
        return ()
    rule = (
        "a valid C identifier must start with alphabetic character or '_', followed by a string of "
        "alphanumeric characters or '_'"
    )
    return (_regex_error(rule, _C_IDENTIFIER, "my_name", "MY_NAME", "MyName"),)


def condition_reason_errors(value: str) -> Messages:
    """Check a condition's reason: one word, CamelCase by convention."""
    if re.fullmatch(_REASON, value):
        return ()
    rule = (
        "a condition reason must start with alphabetic character, optionally followed by a string "
        "of alphanumeric characters or '_,:', and must end with an alphanumeric character or '_'"
    )
    examples = ("my_name", "MY_NAME", "MyName", "ReasonA,ReasonB", "ReasonA:ReasonB")
    return (_regex_error(rule, _REASON, *examples),)


@memoized
def port_name_errors(value: str) -> Messages:
    """Check an IANA service name: the name of a container's port."""
    messages = []
    if len(value) > _PORT_NAME_LENGTH_MAX:
        messages.append(f"must be no more than {_PORT_NAME_LENGTH_MAX} characters")
    if not re.fullmatch(r"[-a-z0-9]+", value):
        messages.append("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)")
    if not re.search("[a-z]", value):
        messages.append("must contain at least one letter (a-z)")
    if "--" in value:
        messages.append("must not contain consecutive hyphens")
    if value.startswith("-") or value.endswith("-"):
        messages.append("must not begin or end with a hyphen")
    return tuple(messages)


def port_number_errors(value: int) -> Messages:
    return () if 1 <= value <= PORT_MAX else ("must be between 1 and 65535, inclusive",)


def generated(base: str, suffix: str) -> str:
    """Join a `generateName` prefix and a random suffix, truncating to 63 characters."""
    return base[: _NAME_LENGTH_MAX - len(suffix)] + suffix


_compiled = cache(re.compile)


def _check(value: str, length_max: int, regex: str, rule: str, *examples: str) -> Messages:
    """Check a value's length and pattern. `rule` and `examples` go into the error message."""
    messages = (_too_long(length_max),) if len(value) > length_max else ()
    if _compiled(regex).fullmatch(value):
        return messages
    return (*messages, _regex_error(rule, regex, *examples))


def _too_long(length_max: int) -> str:
    return f"must be no more than {length_max} bytes"


def _regex_error(rule: str, regex: str, *examples: str) -> str:
    example_text = " or ".join(f"'{example}', " for example in examples)
    return f"{rule} (e.g. {example_text}regex used for validation is '{regex}')"
