"""Reads the specs of Gateway API objects, and checks references between namespaces."""

from contextlib import suppress

import msgspec

from .objects import GROUP, GrantSpec, Object
from .references import Cluster, Invalid


def convert_spec[S](tree: object, type_: type[S]) -> S:
    """Return a part of a spec as its type. Raises Invalid, which names the field."""
    try:
        return msgspec.convert(tree, type_)
    except msgspec.ValidationError as error:
        text = str(error).replace("Object contains unknown field", "unsupported field")
        raise Invalid(text.replace(" - at `$.", " in `")) from error


def require_grant(cluster: Cluster, source: Object, kind: str, namespace: str, name: str) -> None:
    """Raise Invalid unless `source` may refer to this Service or Secret."""
    if namespace == source.metadata.namespace:
        return
    referrer = (GROUP, source.kind, source.metadata.namespace)
    for grant in cluster.grants(namespace):
        with suppress(Invalid):  # an invalid ReferenceGrant grants nothing
            spec = convert_spec(grant.spec, GrantSpec)
            allows_source = any(
                (entry.group, entry.kind, entry.namespace) == referrer for entry in spec.sources
            )
            # The group "" is the core group. An entry without a name allows every name.
            allows_target = any(
                (entry.group, entry.kind) == ("", kind) and entry.name in ("", name)
                for entry in spec.to
            )
            if allows_source and allows_target:
                return
    raise Invalid(
        f"no ReferenceGrant in namespace {namespace} allows the reference to {kind} {name}",
        "RefNotPermitted",
    )
