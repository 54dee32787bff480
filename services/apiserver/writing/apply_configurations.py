"""Parses and validates the apply configurations of server-side apply.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/handlers/patch.go and
staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/{versioncheck,structuredmerge}.go.
"""

from copy import deepcopy
from functools import partial
from typing import Any

import orjson

from pybernetes.formats import go_marshal, yaml_values
from pybernetes.formats.yaml_values import YamlError
from pybernetes.machinery import errors
from pybernetes.machinery.errors import BadRequest, Unexplained
from pybernetes.machinery.resource import Json
from pybernetes.schema import opaque, typed
from pybernetes.schema.managed import without_managers
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.types import Type

from ..core import meta, trees
from ..core.custom.kind import CustomResource
from ..core.writing.patch_errors import reword_mismatch
from ..wire import json_bodies, protobuf
from ..wire.decode import Decoded, FieldValidation, normalised, read
from ..wire.json_bodies import JsonError
from .patches import unchanged_members


def parse_configuration(body: bytes, type_: Type, validation: FieldValidation) -> Decoded:
    """Parse and validate an apply configuration; return its JSON tree and any warnings.

    Raises BadRequest. A violation of the schema raises Unexplained.
    """
    is_protobuf = body.startswith(protobuf.MAGIC)  # from a typed gRPC client
    if is_protobuf:
        config = read(body, protobuf.MEDIA_TYPE, type_, validation).tree
    else:
        config = _parse_yaml_object(body)
        is_custom_resource = type_.handling is not None
        if is_custom_resource:  # Kubernetes converts YAML to JSON first, which turns 1.0 into 1
            config = orjson.loads(go_marshal.marshal(config))
    if (config.get("apiVersion"), config.get("kind")) != (type_.api_version, type_.short_name):
        raise BadRequest(f"invalid object type: {trees.gvk_text(config)}")
    if isinstance(trees.at(config, "metadata.managedFields"), list):
        raise BadRequest("metadata.managedFields must be nil")
    if faults := typed.faults(type_, config):
        raise Unexplained(
            f"failed to create typed patch object ({_describe(config)}): {typed.listed(faults)}"
        )
    if is_protobuf or validation is FieldValidation.IGNORE:
        return Decoded(config)
    duplicates = yaml_values.duplicate_keys(body)
    if duplicates and validation is FieldValidation.STRICT:
        report = yaml_values.format_duplicates(duplicates)
        raise BadRequest(f"error strict decoding YAML: error converting YAML to JSON: {report}")
    # A key may contain line breaks, and each line becomes a warning.
    warnings = [line.strip() for message in duplicates for line in message.splitlines()]
    return Decoded(config, warnings)


def _parse_yaml_object(body: bytes) -> Json:
    try:
        value = yaml_values.load(body)
        json_bodies.check(value, len(body))  # limits the depth and the number of values
    except (YamlError, JsonError) as error:
        raise BadRequest(f"error decoding YAML: error converting YAML to JSON: {error}") from None
    if value is None:
        return {}
    if not isinstance(value, dict):
        kind = json_bodies.go_type(value)
        raise BadRequest(
            "error decoding YAML: error unmarshaling JSON: while decoding JSON: "
            f"json: cannot unmarshal {kind} into Go value of type map[string]interface {{}}"
        )
    return value


def normalised_result(merged: Json, live: Json, config: Json, served: ResourceType) -> Decoded:
    """Return a normalised copy of `merged`, which is `live` with the configuration applied."""
    decoded = normalised(
        orjson.loads(orjson.dumps(merged)),
        served.type,
        FieldValidation.IGNORE,
        make_error=partial(_schema_mismatch_error, config),
        unchanged=unchanged_members(merged, live),
    )
    if isinstance(served, CustomResource):
        undo_pruning(decoded.tree, merged)
    # An apply that changes anything makes Kubernetes spell all opaque values anew.
    if opaque.occurs_in(served.type) and without_managers(decoded.tree) == without_managers(live):
        opaque.keep_stored_texts(served.type, decoded.tree, live)
    return decoded


def check_creatable(served: ResourceType, new: Json, name: str) -> None:
    """Raise BadRequest or Conflict if an apply cannot create the object."""
    metadata = trees.ensure(new, "metadata")
    if uid := metadata.get("uid"):
        reason = f"the provided object specified uid {uid}, and no existing object was found"
        raise errors.conflict(served.resource, name, f"uid mismatch: {reason}")
    meta.check_has_name(new, name)
    meta.match_request_name(metadata, name)


def undo_pruning(pruned: Json, merged: Json) -> None:
    """Copy the nulls and unknown fields that pruning removed from `merged` back into `pruned`.

    An apply to a custom resource is validated with them, and pruned only when it is stored. The
    object's own metadata is not validated by the CRD's schema.
    """
    _undo_pruning(pruned, trees.without(merged, "metadata"))


def _undo_pruning(pruned: Any, merged: Any) -> None:
    if isinstance(pruned, list) and isinstance(merged, list):
        for pair in zip(pruned, merged, strict=True):
            _undo_pruning(*pair)
    elif isinstance(pruned, dict) and isinstance(merged, dict):
        for key, value in merged.items():
            if key in pruned:
                _undo_pruning(pruned[key], value)
            else:
                pruned[key] = deepcopy(value)


def _schema_mismatch_error(config: Json, reason: str) -> Unexplained:
    """Return the error for an apply whose result does not match the kind's schema."""
    return Unexplained(
        f"failed to convert new object ({_describe(config)}) to proper version: "
        f"unable to convert unstructured object to {trees.gvk_text(config)}: "
        f"{reword_mismatch(reason)}"
    )


def _describe(config: Json) -> str:
    return f"{trees.namespace_of(config)}/{trees.name_of(config)}; {trees.gvk_text(config)}"
