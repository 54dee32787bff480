"""CRDs with several versions, which both clusters have from their start.

Histories use the storage version. It has a field named after each version, and the others have
only their own. So the fields that an object keeps tell through which version it was written.
"""

from typing import Any

VERSIONS = {
    "Crate": ("v1", ("v1beta1", "v1")),
    "Barrel": ("v2", ("v1alpha1", "v2", "v10beta1", "v1")),
    "Basket": ("v1beta10", ("v1beta10", "v2alpha1", "v1beta2")),
    "Tin": ("one", ("two", "one")),
    "Sack": ("v1", ("v1", "v2")),
    "Chest": ("v1", ("v1beta1", "v1")),
}
"""The storage version of each kind, and all its versions as listed. Only a Sack is stored in a
version that is not the preferred one.
"""
UNCONVERTIBLE = "Chest"
"""Its conversion webhook is gone."""
RESOURCES = {
    kind: (f"{kind.lower()}.example.com/{stored}", f"{kind.lower()}s")
    for kind, (stored, _) in VERSIONS.items()
}


def definition(kind: str) -> dict[str, Any]:
    def version(name: str) -> dict[str, Any]:
        fields = {each: {"type": "integer"} for each in spec(kind, name)}
        properties = {"spec": {"type": "object", "properties": fields}}
        scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
        return {
            **{"name": name, "served": True, "storage": name == stored},
            "schema": {"openAPIV3Schema": {"type": "object", "properties": properties}},
            "subresources": {"scale": scale},
        }

    (stored, names), (api_version, plural) = VERSIONS[kind], RESOURCES[kind]
    group = api_version.partition("/")[0]
    body: dict[str, Any] = {"group": group, "scope": "Namespaced"}
    body |= {"names": {"kind": kind, "plural": plural}, "versions": [*map(version, names)]}
    if kind == UNCONVERTIBLE:
        client = {"service": {"namespace": "default", "name": "uninstalled"}}
        webhook = {"conversionReviewVersions": ["v1"], "clientConfig": client}
        body["conversion"] = {"strategy": "Webhook", "webhook": webhook}
    return {"metadata": {"name": f"{plural}.{group}"}, "spec": body}


def spec(kind: str, version: str = "") -> dict[str, int]:
    """Return a spec with all fields of a version, by default of the storage version."""
    stored, names = VERSIONS[kind]
    return dict.fromkeys(("replicas", *(names if version in ("", stored) else (version,))), 1)
