"""The options of a typed write. They are request metadata, because the request is the object."""

from pybernetes.component.rpc.server import Context
from pybernetes.machinery.errors import BadRequest
from pybernetes.rpc.objects import v1_pb2 as pb

from ..writing.ownership import NAME_CHARS_MAX, force_needs_apply

_OPTIONS = ("dry-run", "field-manager", "field-validation", "force")
_BY_LETTERS = {name.replace("-", ""): name for name in _OPTIONS}
_VALUES = {"dry-run": ("All",), "force": ("true", "false")}


def write_options(context: Context, *, is_apply: bool = False) -> tuple[pb.WriteOptions, bool]:
    """Return the options, and whether to force an apply. Raises BadRequest, Invalid."""
    values: dict[str, str] = {}
    for key, value in context.invocation_metadata() or ():
        canonical = _BY_LETTERS.get(key.replace("-", "").replace("_", ""), key)
        if canonical != key:  # ignoring REST's `dryRun` would turn a dry run into a real write
            raise BadRequest(f'unknown metadata "{key}": use "{canonical}"')
        if key in _VALUES and value not in _VALUES[key]:
            supported = ", ".join(f'"{each}"' for each in _VALUES[key])
            raise BadRequest(
                f'{key}: Unsupported value: "{value!s}": supported values: {supported}'
            )
        values[key] = str(value)
    force = values.get("force") == "true"
    if force and not is_apply:
        raise force_needs_apply()
    manager = values.get("field-manager", "")
    if is_apply and not manager:
        raise BadRequest('server-side apply requires the metadata "field-manager"')
    options = pb.WriteOptions(
        dry_run="dry-run" in values,
        field_manager=manager or values.get("user-agent", "").partition("/")[0][:NAME_CHARS_MAX],
        field_validation=values.get("field-validation", ""),
    )
    return options, force
