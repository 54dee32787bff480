"""Rewrites an OpenAPI document as an older Kubernetes release would publish it.

These changes of the release table are undone here:

- `fields` were added later, and are removed.
- `optional` fields became optional later, and are required again; `required` is the reverse.
- `values` were added to enums later, and are removed.
"""

from pybernetes.machinery.releases import Release
from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme
from pybernetes.schema.openapi_schemas import schema_name

from .. import trees


def revised(document: Json, release: Release) -> Json:
    """Return a new v2 or v3 document as a release publishes it; its schemas change in place."""
    schemas = document.get("definitions") or trees.dict_at(document, "components.schemas")

    def find(entry: str) -> tuple[Json, str]:
        """Return the schema and the field name for an entry such as `core.v1.PodSpec.resources`."""
        name, _, field = entry.rpartition(".")
        return schemas.get(schema_name(scheme.load().types[name]), {}), field

    for schema, field in map(find, release.without("fields")):
        schema.get("properties", {}).pop(field, None)  # CRDs refer to the latest metadata types
    for schema, field in map(find, release.without("optional")):
        schema["required"] = sorted({*schema.get("required", ()), field})
    for schema, field in map(find, release.without("required")):
        if required := [key for key in schema.pop("required", ()) if key != field]:
            schema["required"] = required
    for entry in release.without("values"):  # each is TYPE.FIELD=VALUE
        name, _, value = entry.partition("=")
        schema, field = find(name)
        member = trees.dict_at(schema, f"properties.{field}")
        values = member.get("items", member)  # a list has its enum on the items
        values["enum"] = [choice for choice in values.get("enum", ()) if choice != value]
    return {**document, "info": {**document["info"], "version": release.git_version}}
