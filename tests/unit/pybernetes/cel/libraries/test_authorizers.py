import pytest

from pybernetes.cel.errors import EvaluationError
from pybernetes.cel.libraries.authorizers import AUTHORIZERS, AccessCheck, Authorizer, Decision


def _call(name: str, *arguments: object) -> object:
    """Call the overload that matches the receiver's type, as an expression would."""
    receiver = getattr(arguments[0], "cel_type", None)
    for overload in AUTHORIZERS.overloads:
        if overload.name == name and overload.parameters[0] == receiver:
            return overload.function(*arguments)
    raise AssertionError(name)


def test_check_passes_all_attributes_to_the_authorizer() -> None:
    questions: list[AccessCheck] = []

    def decide(question: AccessCheck) -> Decision:
        questions.append(question)
        return Decision(True, "because")

    value: object = Authorizer(decide)
    for name, *arguments in (
        ("serviceAccount", "default", "robot"),
        ("group", "apps"),
        ("resource", "deployments"),
        ("subresource", "scale"),
        ("namespace", "test"),
        ("name", "web"),
        ("labelSelector", "app=web"),
        ("check", "update"),
    ):
        value = _call(name, value, *arguments)

    assert _call("allowed", value) is True
    assert _call("reason", value) == "because"
    assert questions == [
        AccessCheck(
            "update",
            ("default", "robot"),
            group="apps",
            resource="deployments",
            subresource="scale",
            namespace="test",
            name="web",
            label_selector="app=web",
        )
    ]


def test_empty_or_invalid_attributes_are_errors() -> None:
    authorizer = Authorizer(lambda question: Decision(False))
    with pytest.raises(EvaluationError, match="path must not be empty"):
        _call("path", authorizer, " ")
    with pytest.raises(EvaluationError, match="resource must not be empty"):
        _call("resource", _call("group", authorizer, ""), "")
    with pytest.raises(EvaluationError, match="Invalid service account namespace"):
        _call("serviceAccount", authorizer, "a.b", "robot")
