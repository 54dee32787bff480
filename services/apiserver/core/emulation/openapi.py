"""The `required`, `optional` and `values` of the release table, applied to OpenAPI."""

from pybernetes.machinery.releases import Release
from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme
from pybernetes.schema.openapi_schemas import schema_name

from .. import trees


def revised(document: Json, release: Release) -> Json:
    """Return a new v2 or v3 document as a release publishes it; its schemas change in place."""
    schemas = document.get("definitions") or trees.members(document, "components.schemas")

    def find(entry: str) -> tuple[Json, str]:
        name, _, field = entry.rpartition(".")
        return schemas.get(schema_name(scheme.load().types[name]), {}), field

    for schema, field in map(find, release.without("fields")):
        schema.get("properties", {}).pop(field, None)  # CRDs refer to the latest metadata types
    for schema, field in map(find, release.without("optional")):
        schema["required"] = sorted({*schema.get("required", ()), field})
    for schema, field in map(find, release.without("required")):
        if required := [each for each in schema.pop("required", ()) if each != field]:
            schema["required"] = required
    for entry in release.without("values"):
        name, _, value = entry.partition("=")
        schema, field = find(name)
        member = trees.members(schema, f"properties.{field}")
        values = member.get("items", member)
        values["enum"] = [each for each in values.get("enum", ()) if each != value]
    return {**document, "info": {**document["info"], "version": release.git_version}}
