"""The handlers of the web console's YAML editor. Large YAML is slow, so it runs in a thread."""

import asyncio

from pybernetes.component import yaml_text
from pybernetes.machinery.errors import BadRequest, Conflict
from pybernetes.machinery.resource import Json

from .cluster import Cluster
from .core import edits
from .core.params import Ref, Save

ATTEMPTS_MAX = 10
"""How often a save is tried. A patch is for one resourceVersion, which any update outdates."""


async def source(cluster: Cluster, ref: Ref) -> Json:
    """Return the YAML to edit."""
    kind, path = await cluster.locate(ref)
    obj = await cluster.rest.get(path)
    with_status = "status" not in kind.subresources
    return {"yaml": await asyncio.to_thread(edits.source, obj, with_status=with_status)}


async def save(cluster: Cluster, params: Save) -> Json:
    """Apply the user's changes, optionally as a dry run; return the diff and any warnings.

    This is a three-way merge: the changes from `original`, which the editor loaded, to `edited` are
    applied to the `current` object. The status is editable only if it is not a subresource.
    """
    kind, path = await cluster.locate(params)
    with_status = "status" not in kind.subresources
    edited = await asyncio.to_thread(parse, params.yaml)
    original = await asyncio.to_thread(parse, params.original)
    query = {"fieldValidation": "Strict"}
    if params.dry_run:
        query["dryRun"] = "All"
    attempts = 0
    while True:
        current = await cluster.rest.get(path)
        warnings = edits.check(original, edited, current, with_status=with_status)
        patch = edits.patch(original, edited, current, with_status=with_status)
        try:
            response = await cluster.patch(path, patch, query)
        except Conflict:
            attempts += 1
            if attempts >= ATTEMPTS_MAX:
                raise
        else:
            saved = response.json()
            diff = await asyncio.to_thread(edits.diff, current, saved, with_status=with_status)
            return {"diff": diff, "warnings": [*warnings, *response.warnings]}


def parse(text: str) -> Json:
    """Return the one object in a text. Raises BadRequest, which names the line if there is one."""
    try:
        tree = yaml_text.parse(text)
    except ValueError as error:
        has_tabs = "cannot start any token" in str(error) and "\n\t" in text.replace(" ", "")
        raise BadRequest(
            f"{error}; indent with spaces, not tabs" if has_tabs else str(error)
        ) from None
    if not isinstance(tree, dict) or not isinstance(tree.get("metadata"), dict):
        raise BadRequest("expected an object with apiVersion, kind and metadata")
    return tree
