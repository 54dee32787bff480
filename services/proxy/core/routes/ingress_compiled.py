"""One Ingress in compiled form, as `ingress_rules` builds it and `ingress_hosts` combines it."""

from collections.abc import Callable
from typing import Final

from pybernetes.primitives.dataclass import dataclass

from ..gateway.model import Canary, Certificate, Redirect, Rule, Target
from .ingress_locations import Entry, NginxView
from .references import Age, Problem

Report = Callable[[str, str, str], None]
"""Records a problem, given the Ingress that has it, a reason and a message."""

_TO_HTTPS: Final = Redirect(status=308, scheme="https")


@dataclass(frozen=True, slots=True, kw_only=True)
class Compiled:
    """The rules, certificates and problems of one Ingress."""

    owner: str
    """The name of the Ingress in messages, such as `Ingress default/shop`."""
    nginx_view: NginxView  # its age and locations
    hosts: tuple[str, ...]
    entries: tuple[Entry, ...]
    problems: tuple[Problem, ...] = ()
    certificates: tuple[tuple[str, Certificate], ...] = ()
    is_protected: bool = False
    """Whether the Ingress restricts access, for example with a password."""
    is_canary: bool = False
    """Whether it takes a share of the requests for the paths of another Ingress."""
    canary: Canary | None = None
    """None if the Ingress is no canary, or an invalid one."""
    passthrough: tuple[tuple[str, Target], ...] = ()
    """The hosts whose TLS connections go to a backend."""
    tls_hosts: tuple[str, ...] = ()
    aliases: tuple[str, ...] = ()
    closes_hosts: str = ""
    """The key of an unsupported annotation that restricts all paths of the hosts, or ""."""
    closes_tls_backends: str = ""
    """Like `closes_hosts`, for an annotation that restricts only paths with an HTTPS backend."""

    @property
    def age(self) -> Age:
        return self.nginx_view.age


def to_https(rule: Rule) -> Rule:
    """Return a rule that redirects the same requests to HTTPS."""
    return Rule(
        owner=rule.owner, match=rule.match, is_protected=rule.is_protected, redirect=_TO_HTTPS
    )
