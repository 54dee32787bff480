"""The common kubectl verbs on one object of every kind."""

import json
import re
from collections.abc import Iterator
from typing import Any

import pytest
import yaml

from tests.support.apiserver_process import ApiServerProcess
from tests.support.paths import MANIFESTS

NAMESPACE = "every"

UNKNOWN_TO_DESCRIBE = {"ipaddresses", "servicecidrs", "volumeattributesclasses"}
"""kubectl 1.32 describes these in their beta versions only, which 1.36 no longer serves."""

SKIPPED_KINDS = {"replace": {"Pod", "Job"}}
"""Kinds whose manifest is rejected without the fields that defaulting and admission added."""


def manifests() -> list[dict[str, Any]]:
    """Return one small object of every kind."""
    return [
        tree
        for path in sorted(MANIFESTS.glob("every_*_kind.yaml"))
        for tree in yaml.safe_load_all(path.read_text())
    ]


@pytest.fixture(scope="module")
def served(kube: ApiServerProcess) -> dict[tuple[str, str], str]:
    """Return the full name of each listable resource, by API version and kind.

    metrics.k8s.io is omitted, because it needs running nodes.
    """
    lines = kube.kubectl("api-resources", "--verbs=list", "--no-headers").splitlines()
    resources = {}
    for line in lines:
        words = line.split()
        group = words[-3].rpartition("/")[0]
        if group == "metrics.k8s.io":
            continue
        resources[words[-3], words[-1]] = f"{words[0]}.{group}" if group else f"{words[0]}.v1."
    return resources


@pytest.fixture(scope="module")
def all_objects(
    kube: ApiServerProcess, served: dict[tuple[str, str], str]
) -> Iterator[list[dict[str, Any]]]:
    """Create one object of every served kind, and delete them all on teardown."""
    kube.add_namespace(NAMESPACE)
    trees = [tree for tree in manifests() if (tree["apiVersion"], tree["kind"]) in served]
    created = run_verb(kube, "create", trees)
    assert created.count(" created") == len(trees)
    for condition in ("Available=false apiservice/v1.things.example.org", "Established crd --all"):
        kube.kubectl("wait", *f"--for=condition={condition}".split())
    kube.kubectl("wait", "--for=create", "apiservice/v1.example.com")  # registered for the CRD
    yield trees
    deleted = run_verb(kube, "delete", trees, "--wait=false")
    assert deleted.count('" deleted') == len(trees)


def run_verb(kube: ApiServerProcess, verb: str, trees: list[dict[str, Any]], *flags: str) -> str:
    """Run a kubectl verb on manifests."""
    stdin = yaml.safe_dump_all(trees)
    return kube.kubectl(verb, "-n", NAMESPACE, "-f", "-", *flags, stdin=stdin)


def names(served: dict[tuple[str, str], str]) -> str:
    return ",".join(served.values())


def test_every_creatable_kind_has_a_manifest(
    served: dict[tuple[str, str], str],
) -> None:
    with_manifest = {(tree["apiVersion"], tree["kind"]) for tree in manifests()}
    assert set(served) - with_manifest == {("v1", "ComponentStatus")}


def test_tables_have_the_columns_that_kubernetes_prints(
    kube: ApiServerProcess,
    all_objects: list[dict[str, Any]],
    served: dict[tuple[str, str], str],
) -> None:
    expected = (MANIFESTS / "tables.txt").read_text()
    blocks = {block.split(None, 1)[0]: block for block in expected.split("\n\n")}
    mismatches = {}
    tables = kube.kubectl("get", "-n", NAMESPACE, names(served), "-o", "wide").split("\n\n")
    for ((version, kind), resource), table in zip(served.items(), tables, strict=True):
        group = f".{version.partition('/')[0]}" if "/" in version else ""
        output = table.replace(f"{kind.lower()}{group}/", "")  # the prefix distinguishes the tables
        actual = f"{resource}\n{without_ages(output)}".strip()
        if actual != blocks.get(resource, "").strip():
            mismatches[resource] = actual
    assert not mismatches, "\n\n".join(mismatches.values())


def without_ages(table: str) -> str:
    """Normalize a table's ages, timestamps, random names and column widths."""
    rows = [row for row in table.splitlines() if not row.startswith(("default ", "kube-"))]
    text = "\n".join(row.rstrip() for row in rows if not row.startswith("system"))
    text = re.sub(r"[0-9a-f]{8}-[0-9a-f-]{27}", "UID", text)
    text = re.sub(r"\b\d+[smhd](\d+[smh])?\b", "AGE", text)
    text = re.sub(r"\d{4}-\d\d-\d\dT[\d:]+Z", "TIME", text)
    return re.sub(r" {2,}", "  ", text)


def test_yaml_of_every_kind_can_be_applied_again_without_change(
    kube: ApiServerProcess, all_objects: list[dict[str, Any]]
) -> None:
    output = run_verb(kube, "get", all_objects, "-o", "json")
    items = json.loads(output)["items"]
    assert [item["kind"] for item in items] == [tree["kind"] for tree in all_objects]
    applied = run_verb(kube, "apply", items, "--dry-run=server")
    assert applied.count("(server dry run)") == len(items)
    again = json.loads(run_verb(kube, "get", all_objects, "-o", "json"))["items"]
    assert again == items


def test_every_kind_supports_label_annotate_and_all_patch_types(
    kube: ApiServerProcess, all_objects: list[dict[str, Any]]
) -> None:
    count = len(all_objects)
    assert run_verb(kube, "label", all_objects, "tier=test").count(" labeled") == count
    assert run_verb(kube, "annotate", all_objects, "note=one").count(" annotated") == count
    for kind, patch in (
        ("strategic", '{"metadata":{"annotations":{"note":"two"}}}'),
        ("merge", '{"metadata":{"annotations":{"note":null}}}'),
        ("json", '[{"op":"remove","path":"/metadata/labels/tier"}]'),
    ):
        output = run_verb(kube, "patch", all_objects, f"--type={kind}", "-p", patch)
        assert output.count(" patched") == count
    for item in json.loads(run_verb(kube, "get", all_objects, "-o", "json"))["items"]:
        assert "note" not in item["metadata"].get("annotations", {})
        assert "tier" not in item["metadata"].get("labels", {})


def test_diff_is_empty_after_replace(
    kube: ApiServerProcess, all_objects: list[dict[str, Any]]
) -> None:
    trees = [tree for tree in all_objects if tree["kind"] not in SKIPPED_KINDS["replace"]]
    assert run_verb(kube, "replace", trees).count(" replaced") == len(trees)
    assert run_verb(kube, "diff", [tree for tree in trees if tree["kind"] != "Secret"]) == ""


def test_every_kind_is_described(
    kube: ApiServerProcess,
    all_objects: list[dict[str, Any]],
    served: dict[tuple[str, str], str],
) -> None:
    resources = [name for name in served.values() if name.split(".")[0] not in UNKNOWN_TO_DESCRIBE]
    description = kube.kubectl("describe", "-n", NAMESPACE, ",".join(resources))
    for tree in all_objects:
        name = tree["metadata"]["name"]
        if served[tree["apiVersion"], tree["kind"]] in resources:
            assert re.search(rf"^Name: +{re.escape(name)}$", description, re.M), name


def test_kinds_of_every_group_are_explained_with_all_their_fields(
    kube: ApiServerProcess, served: dict[tuple[str, str], str]
) -> None:
    one_each = {api_version: (kind, resource) for (api_version, kind), resource in served.items()}
    for api_version, (kind, resource) in one_each.items():
        plural = resource.split(".")[0]
        text = kube.kubectl("explain", plural, f"--api-version={api_version}", "--recursive")
        assert re.search(rf"^KIND: +{kind}$", text, re.M), text
        assert "  metadata\t<ObjectMeta>" in text


def test_every_kind_supports_selectors_in_get_and_delete(
    kube: ApiServerProcess, served: dict[tuple[str, str], str]
) -> None:
    resources = names(served)
    for selector in ("-l=kubernetes.io/none=such", "--field-selector=metadata.name=none-such"):
        assert kube.kubectl("get", resources, "-A", selector, "-o", "name") == ""
    kube.kubectl("delete", resources, "-A", "-l=kubernetes.io/none=such", "--wait=false")
