"""The configuration of scheduler extenders, the user's own HTTP services.

Source: Kubernetes staging/src/k8s.io/kube-scheduler/config/v1/types.go (Extender),
pkg/scheduler/apis/config/validation/validation.go (validateExtenders).
"""

import base64
from collections.abc import Sequence
from typing import Final

import msgspec

from pybernetes.machinery import durations, names
from pybernetes.schema.validate import duplicate, required

from .part import FieldErrors, Part, forbidden, invalid

DEFAULT_TIMEOUT: Final = "5s"
_NS_PER_S: Final = 1e9


class ManagedResource(Part, frozen=True):
    """An extended resource that an extender manages."""

    name: str
    ignored_by_scheduler: bool = False


class TlsConfig(Part, frozen=True):
    """The TLS client settings for an extender. Inline data takes precedence over files."""

    insecure: bool = False
    server_name: str = ""
    cert_file: str = ""
    key_file: str = ""
    ca_file: str = ""
    cert_data: str = ""
    key_data: str = ""
    ca_data: str = ""

    def validate(self, path: str) -> FieldErrors:
        if self.insecure and (self.ca_file or self.ca_data):
            yield forbidden(f"{path}.insecure", "may not be set together with a CA")
        if bool(self.cert_file or self.cert_data) != bool(self.key_file or self.key_data):
            yield required(f"{path}.keyFile" if self.cert_file else f"{path}.certFile")
        inline = {"certData": self.cert_data, "keyData": self.key_data, "caData": self.ca_data}
        for field, data in inline.items():
            try:
                base64.b64decode(data, validate=True)
            except ValueError as error:
                yield invalid(f"{path}.{field}", "…", f"must be base64: {error}")


class Extender(Part, frozen=True, kw_only=True):
    """One extender.

    A "verb", such as `filter_verb`, is the last segment of an operation's URL. It is empty if the
    extender does not offer that operation.
    """

    url_prefix: str
    filter_verb: str = ""
    preempt_verb: str = ""
    prioritize_verb: str = ""
    weight: int = 0
    bind_verb: str = ""
    enable_https: bool = msgspec.field(name="enableHTTPS", default=False)
    tls_config: TlsConfig | None = None
    http_timeout: str = DEFAULT_TIMEOUT
    node_cache_capable: bool = False
    """Whether the extender caches nodes, so that only node names are sent."""
    managed_resources: tuple[ManagedResource, ...] = ()
    """If set, the extender is called only for pods that request one of these."""
    ignorable: bool = False
    """Whether scheduling continues when the extender fails."""

    @property
    def timeout_s(self) -> float:
        """The HTTP timeout in seconds; zero stands for the default."""
        timeout_ns = durations.parse(self.http_timeout) or durations.parse(DEFAULT_TIMEOUT)
        return timeout_ns / _NS_PER_S

    @property
    def managed(self) -> frozenset[str]:
        """The names of the managed resources."""
        return frozenset(resource.name for resource in self.managed_resources)

    def validate(self, path: str) -> FieldErrors:
        if not self.url_prefix.startswith(("http://", "https://")):
            yield invalid(
                f"{path}.urlPrefix", self.url_prefix, "must begin with http:// or https://"
            )
        if self.prioritize_verb and self.weight <= 0:
            detail = "must have a positive weight applied to it"
            yield invalid(f"{path}.weight", self.weight, detail)
        try:
            if durations.parse(self.http_timeout) < 0:
                yield invalid(f"{path}.httpTimeout", self.http_timeout, "must not be negative")
        except ValueError as error:
            yield invalid(f"{path}.httpTimeout", self.http_timeout, str(error))
        if self.tls_config is not None:
            yield from self.tls_config.validate(f"{path}.tlsConfig")
        for index, resource in enumerate(self.managed_resources):
            where = f"{path}.managedResources[{index}].name"
            details = names.qualified_name_errors(resource.name)
            for detail in details:
                yield invalid(where, resource.name, detail)
            if not details and not _is_extended(resource.name):
                yield invalid(where, resource.name, "is an invalid extended resource name")


def validate_extenders(path: str, extenders: Sequence[Extender]) -> FieldErrors:
    """Yield the validation errors of each extender, and of the list as a whole.

    Kubernetes: `validateExtenders`.
    """
    seen: set[str] = set()
    for index, extender in enumerate(extenders):
        yield from extender.validate(f"{path}[{index}]")
        for resource_index, resource in enumerate(extender.managed_resources):
            if resource.name in seen:
                yield duplicate(
                    f"{path}[{index}].managedResources[{resource_index}].name", resource.name
                )
            seen.add(resource.name)
    binders = sum(bool(extender.bind_verb) for extender in extenders)
    if binders > 1:
        value = f"found {binders} extenders implementing bind"
        yield invalid(path, value, "only one extender can implement bind")


def _is_extended(name: str) -> bool:
    """Whether a name is that of an extended resource."""
    domain, _, _ = name.rpartition("/")
    return (
        bool(domain) and not domain.endswith("kubernetes.io") and not name.startswith("requests.")
    )
