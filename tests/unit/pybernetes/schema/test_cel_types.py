import pytest

from pybernetes.cel.environment import Environment
from pybernetes.cel.errors import CompileError
from pybernetes.cel.types import BOOL
from pybernetes.schema import scheme
from pybernetes.schema.cel_types import declare


def _environment(kind: str) -> Environment:
    return Environment({"object": declare(scheme.load().types[kind])})


@pytest.mark.parametrize(
    "expression",
    [
        "object.spec.replicas > 1",
        "object.spec.template.spec.containers.all(c, c.image.startsWith('example.com/'))",
        "object.metadata.labels['app'] == object.metadata.name",
        "object.metadata.creationTimestamp < timestamp('2100-01-01T00:00:00Z')",
        "object.metadata.namespace == 'default' && object.kind == 'Deployment'",
        "object.spec.strategy.rollingUpdate.maxSurge == '25%'",
    ],
)
def test_expressions_on_schema_fields_compile(expression: str) -> None:
    assert _environment("apps.v1.Deployment").compile(expression, BOOL).type == BOOL


@pytest.mark.parametrize("expression", ["object.spec.replica > 1", "object.spec.replicas == '1'"])
def test_unknown_field_or_wrong_type_is_a_compile_error(expression: str) -> None:
    with pytest.raises(CompileError, match=r"undefined field 'replica'|no matching overload"):
        _environment("apps.v1.Deployment").compile(expression, BOOL)
