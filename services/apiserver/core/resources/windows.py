"""Validation of a container's Windows options.

Source: Kubernetes pkg/apis/core/validation/validation.go (validateWindowsSecurityContextOptions).
"""

import re
from collections.abc import Iterator
from typing import Any

from pybernetes.machinery import names

from ..rules import checks
from ..rules.checks import Causes

_SPEC_KIB_MAX = 64
_DOMAIN_LENGTH_MAX = 256
_USER_LENGTH_MAX = 104

_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_NETBIOS = re.compile(r'[^\\/:*?"<>|.][^\\/:*?"<>|]{0,14}')
"""A NetBIOS domain: 1 to 15 characters, none of them reserved, and no leading dot."""
_DNS_LABEL = r"[a-zA-Z0-9](?:[a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?"
_DNS = re.compile(rf"{_DNS_LABEL}(?:\.{_DNS_LABEL})*")
_DOTS_AND_SPACES = re.compile(r"[. ]+")
_NOT_IN_USER = re.compile(r'["/\\:;|=,+*?<>@\[\]]')


def validate_windows_options(options: Any, field: str) -> Causes:
    """Validate the windowsOptions of a securityContext."""
    if not isinstance(options, dict):
        return
    name = options.get("gmsaCredentialSpecName")
    if name is not None:
        path = f"{field}.gmsaCredentialSpecName"
        yield from checks.named(path, name, names.dns1123_subdomain_errors)
    spec = options.get("gmsaCredentialSpec")
    path = f"{field}.gmsaCredentialSpec"
    if spec == "":
        yield checks.invalid(path, spec, "gmsaCredentialSpec cannot be an empty string")
    elif spec is not None and len(spec.encode()) > _SPEC_KIB_MAX * 1024:
        detail = f"gmsaCredentialSpec size must be under {_SPEC_KIB_MAX} KiB"
        yield checks.invalid(path, spec, detail)
    user = options.get("runAsUserName")
    if user is not None:
        for problem in _user_problems(user):
            yield checks.invalid(f"{field}.runAsUserName", user, problem)


def _user_problems(name: str) -> Iterator[str]:
    """Yield the errors in a runAsUserName: a user, optionally after a domain and a backslash."""
    if not name:
        yield "runAsUserName cannot be an empty string"
        return
    if _CONTROL.search(name):
        yield "runAsUserName cannot contain control characters"
        return
    if name.count("\\") > 1:
        yield "runAsUserName cannot contain more than one backslash"
        return
    domain, backslash, user = name.rpartition("\\")
    if len(domain) >= _DOMAIN_LENGTH_MAX:
        yield f"runAsUserName's Domain length must be under {_DOMAIN_LENGTH_MAX} characters"
    if backslash and not _NETBIOS.fullmatch(domain) and not _DNS.fullmatch(domain):
        yield "runAsUserName's Domain doesn't match the NetBios nor the DNS format"
    if not user:
        yield "runAsUserName's User cannot be empty"
    if len(user) > _USER_LENGTH_MAX:
        yield f"runAsUserName's User length must not be longer than {_USER_LENGTH_MAX} characters"
    if _DOTS_AND_SPACES.fullmatch(user):
        yield "runAsUserName's User cannot contain only periods or spaces"
    if _NOT_IN_USER.search(user):
        yield "runAsUserName's User cannot contain the following characters: \"/\\:;|=,+*?<>@[]"
