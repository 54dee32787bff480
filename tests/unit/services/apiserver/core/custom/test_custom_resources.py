"""The resource that a CRD defines: names, printer columns, scale and versions."""

from datetime import UTC, datetime
from typing import Any

import orjson
import pytest

from pybernetes.services.apiserver.core.custom import approval, columns, deprecation, naming
from pybernetes.services.apiserver.core.custom.catalogue import Catalogue
from pybernetes.services.apiserver.core.custom.definition import Definition
from pybernetes.services.apiserver.core.custom.jsonpath import JsonPathError, parse
from pybernetes.services.apiserver.core.writing import scale, versions

NOW = datetime(2026, 1, 1, tzinfo=UTC)
OBJECT: Any = {
    "metadata": {"name": "a", "labels": {"a.b/c": "d"}},
    "spec": {"hosts": ["x", "y", "z"], "many": [{"n": 1}, {"n": 2}], "size": 3, "on": True},
    "status": {
        "conditions": [{"type": "Ready", "status": "True"}, {"type": "Idle", "status": "False"}]
    },
}


def definition(
    plural: str = "gadgets", *, revision: int = 5, status: Any = None, **spec: Any
) -> Definition:
    names = {"plural": plural, "singular": plural[:-1], "kind": plural.title()[:-1]}
    names["listKind"] = names["kind"] + "List"
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": names | spec.pop("names", {}),
        "versions": [{"name": "v1", "served": True, "storage": True}],
        **spec,
    }
    metadata = {"name": f"{plural}.example.com", "uid": plural, "generation": 1}
    tree = {"metadata": metadata, "spec": spec, "status": status or {}}
    return Definition(orjson.dumps(tree), revision)


def established(**spec: Any) -> Definition:
    plain = definition(**spec)
    status = naming.compute_status(plain.tree(), (set(), set()), NOW)
    return definition(status=status, **spec)


@pytest.mark.parametrize(
    ("path", "found"),
    [
        (".spec.size", [3]),
        (".spec.missing.more", []),
        (".metadata.labels.a\\.b/c", ["d"]),
        (".metadata.labels['a\\.b/c']", ["d"]),
        (".spec.hosts[0]", ["x"]),
        (".spec.hosts[-1]", ["z"]),
        (".spec.hosts[0:2]", ["x", "y"]),
        (".spec.hosts[0,2]", ["x", "z"]),
        (".spec.many[*].n", [1, 2]),
        ("..n", [1, 2]),
        ('.status.conditions[?(@.type=="Ready")].status', ["True"]),
        (".spec.many[?(@.n>1)].n", [2]),
        (".spec.many[?(@.n)].n", [1, 2]),
        ("$.spec.on", [True]),
    ],
)
def test_a_path_finds_what_kubectl_finds(path: str, found: list[Any]) -> None:
    assert parse(path).find(OBJECT) == found


@pytest.mark.parametrize("path", [".a[", ".a[x]", ".a[?(@.b==]", ".a b", ".a[?(@.b=!1)]"])
def test_what_is_no_path_is_refused(path: str) -> None:
    with pytest.raises(JsonPathError):
        parse(path)


def test_columns_show_values_of_their_type_only() -> None:
    wanted = [
        {"name": "Size", "type": "integer", "jsonPath": ".spec.size"},
        {"name": "Text", "type": "string", "jsonPath": ".spec.size"},
        {"name": "Hosts", "type": "string", "jsonPath": ".spec.hosts", "priority": 1},
        {"name": "On", "type": "boolean", "jsonPath": ".spec.size"},
        {"name": "Since", "type": "date", "jsonPath": ".spec.hosts[0]"},
        {"name": "None", "type": "string", "jsonPath": ".spec.none"},
        {"name": "Beyond", "type": "string", "jsonPath": ".spec.hosts[9]"},
    ]
    made = columns.of(wanted)
    cells = [column.value(OBJECT, NOW) for column in made]
    assert cells == ["a", 3, "3", '["x","y","z"]', None, "<invalid>", None, None]
    assert [column.priority for column in made] == [0, 0, 0, 1, 0, 0, 0, 0]


def test_age_is_shown_where_a_definition_asks_for_nothing() -> None:
    assert [column.name for column in columns.of([])] == ["Name", "Age"]


def test_free_names_are_accepted() -> None:
    status = naming.compute_status(definition().tree(), (set(), set()), NOW)
    assert status["acceptedNames"]["plural"] == "gadgets"
    said = {each["type"]: (each["status"], each["reason"]) for each in status["conditions"]}
    assert said == {
        "NamesAccepted": ("True", "NoConflicts"),
        "Established": ("True", "InitialNamesAccepted"),
    }
    assert naming.is_settled(definition(status=status))


def test_a_definition_whose_webhook_nobody_could_trust_is_not_established() -> None:
    client = {"url": "https://x", "caBundle": "eA=="}
    wanted = definition(conversion={"strategy": "Webhook", "webhook": {"clientConfig": client}})
    status = naming.compute_status(wanted.tree(), (set(), set()), NOW)
    said = {each["type"]: (each["status"], each["reason"]) for each in status["conditions"]}
    assert said["Established"] == ("False", "InvalidCABundle")


def test_names_that_others_have_are_not_given() -> None:
    wanted = definition(names={"shortNames": ["g", "gd"]})
    status = naming.compute_status(wanted.tree(), ({"g", "gadget"}, {"GadgetList"}), NOW)
    assert status["acceptedNames"] == {"plural": "gadgets", "kind": "Gadget"}
    said = {each["type"]: each for each in status["conditions"]}
    assert said["NamesAccepted"]["reason"] == "ListKindConflict"
    assert said["NamesAccepted"]["message"] == '"GadgetList" is already in use'
    assert said["Established"]["reason"] == "NotAccepted"


def test_an_established_definition_stays_so_whatever_it_wants_to_be_called() -> None:
    status = naming.compute_status(definition().tree(), (set(), set()), NOW)
    renamed = definition(names={"shortNames": ["g"]}, status=status)
    after = naming.compute_status(renamed.tree(), ({"g"}, set()), NOW)
    said = {each["type"]: each["status"] for each in after["conditions"]}
    assert said == {"NamesAccepted": "False", "Established": "True"}
    assert "shortNames" not in after["acceptedNames"]


def test_only_versions_that_are_served_are_there() -> None:
    catalogue = Catalogue()
    stored = {"name": "v1", "served": False, "storage": True}
    catalogue.put(established(versions=[stored, {"name": "v2", "served": True}]))
    assert catalogue.at("example.com", "v1", "gadgets") is None
    served = catalogue.at("example.com", "v2", "gadgets")
    assert served is not None
    assert served.storage.version == "v1"
    catalogue.put(definition("widgets"))
    assert catalogue.at("example.com", "v1", "widgets") is None
    catalogue.remove("gadgets.example.com")
    assert catalogue.at("example.com", "v2", "gadgets") is None


def test_an_object_is_served_in_every_version() -> None:
    catalogue = Catalogue()
    both = [{"name": "v1", "served": True, "storage": True}, {"name": "v2", "served": True}]
    catalogue.put(established(versions=both))
    served = catalogue.at("example.com", "v2", "gadgets")
    assert served is not None
    raw = b'{"kind":"Gadget","apiVersion":"example.com/v1","metadata":{"name":"a"},"spec":1}'
    written = versions.written(raw, served)
    assert written == raw.replace(b"com/v1", b"com/v2")
    assert versions.to_storage(orjson.loads(written), served) == orjson.loads(raw)


def test_replicas_are_where_the_definition_says() -> None:
    paths = {"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size"}
    version = {"name": "v1", "served": True, "storage": True, "subresources": {"scale": paths}}
    catalogue = Catalogue()
    catalogue.put(established(versions=[version]))
    served = catalogue.at("example.com", "v1", "gadgets")
    assert served is not None
    found = scale.read(OBJECT, served)
    assert found["spec"] == {"replicas": 3}
    found["spec"]["replicas"] = 4
    assert scale.apply(OBJECT, found, served)["spec"]["size"] == 4
    assert OBJECT["spec"]["size"] == 3


def test_users_of_a_version_without_future_are_told_which_has_one() -> None:
    old = {"name": "v1beta1", "served": True, "deprecated": True}
    new = {"name": "v1", "served": True, "storage": True}
    catalogue = Catalogue()
    catalogue.put(established(versions=[old, new]))
    served = catalogue.at("example.com", "v1beta1", "gadgets")
    assert served is not None
    text = "example.com/v1beta1 Gadget is deprecated; use example.com/v1 Gadget"
    assert deprecation.warning(served.definition, served.resource) == text


@pytest.mark.parametrize(
    ("text", "status", "reasons"),
    [
        ("", "False", ["FieldValueRequired"]),
        ("maybe", "False", ["FieldValueInvalid"]),
        ("unapproved, for now", "False", []),
        ("https://github.com/kubernetes/enhancements/pull/1", "True", []),
    ],
)
def test_kubernetes_own_groups_need_an_approval(text: str, status: str, reasons: list[str]) -> None:
    annotations = {approval.ANNOTATION: text} if text else {}
    assert approval.approval_condition(annotations)[0] == status
    assert [cause.reason for cause in approval.check("a.k8s.io", annotations)] == reasons
    assert list(approval.check("a.k8s.io", annotations, annotations)) == []
    assert list(approval.check("example.com", annotations)) == []
