"""Compare an emulated release with what Kubernetes published for it, and print the differences.

    tools/compare_release.py [VERSION] [--all] [--record versioned_feature_list.yaml]

- Schemas come from the package kubernetes-validate.
- Discovery comes from the package lightkube-models, which describes one release.
- Feature gates come from upstream_gates.txt, which --record writes from Kubernetes' own list.

Both sides are reduced to "facts": a dictionary from a subject, such as `resource v1/pods`, to the
properties that are compared. "Theirs" are the facts of Kubernetes.

It exits 1 if a difference has no reason in release_differences.toml. --all also prints the others.
"""

import argparse
import importlib
import json
import pkgutil
import re
import sys
import textwrap
import tomllib
from collections import defaultdict
from collections.abc import Iterator, Mapping
from importlib import metadata, resources
from pathlib import Path
from typing import Any

from pybernetes.formats import yaml_values
from pybernetes.machinery import release_table, releases
from pybernetes.machinery.releases import Release
from pybernetes.machinery.resource import Json
from pybernetes.schema import openapi, scheme
from pybernetes.services.apiserver.core.emulation.openapi import revised
from pybernetes.services.apiserver.core.served_resources import STREAMED, ServedResources

GATES = Path(__file__).with_name("upstream_gates.txt")
REASONS = Path(__file__).with_name("release_differences.toml")
KINDS = "x-kubernetes-group-version-kind"
COMPARED_KEYWORDS = (
    "type",
    "format",
    "items",
    "additionalProperties",
    "x-kubernetes-list-type",
    "x-kubernetes-list-map-keys",
    "x-kubernetes-patch-merge-key",
    "x-kubernetes-patch-strategy",
    "x-kubernetes-map-type",
)
"""The keywords of a field's schema that must agree."""
VERBS = {"post": "create", "put": "update", "global_list": "list", "global_watch": "watch"}
"""The Kubernetes verb for each verb that lightkube names differently."""
STATES = {"": "unknown", "-": "off", "+": "on", "!": "locked"}
"""The symbols of `release_table` for the state of a feature gate."""


def main(arguments: list[str]) -> int:
    """Run the command line; return the exit code."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("version", nargs="?", default=releases.NEWEST.name, help="such as 1.38")
    parser.add_argument("--all", action="store_true", help="also print explained differences")
    parser.add_argument("--record", type=Path, metavar="FILE", help="read new feature gates")
    options = parser.parse_args(arguments)
    if options.record:
        GATES.write_text(gate_record(yaml_values.load(options.record.read_bytes())))
    try:  # a release that is not yet supported gets all that the code has
        release = Release(int(options.version.removeprefix("1.")))
        reason_by_difference = {text: reason_of(text) for text in differences(release)}
    except ValueError as error:
        parser.error(str(error))
    for text, reason in reason_by_difference.items():
        if options.all or not reason:
            print(f"{text}  # {reason}" if reason else text)
    return 0 if all(reason_by_difference.values()) else 1


def differences(release: Release) -> list[str]:
    """Return each difference as `RELEASE SUBJECT: WHAT`. Raises ValueError without schemas."""
    release_scheme = scheme.without(frozenset(release.without("fields")))
    served = ServedResources(release_scheme, release, addons=False)
    texts = [*compare_facts(*schemas(served)), *compare_gates(release)]
    if metadata.version("lightkube-models").startswith(f"{release.name}."):
        texts += compare_facts(*discovery(served))
    elif release.minor >= releases.LATEST:
        texts.append("discovery: lightkube-models describes another release")
    return [f"{release.name} {text}" for text in texts]


def reasons() -> dict[str, list[str]]:
    """Return the patterns of the known differences, by their reason."""
    return tomllib.loads(REASONS.read_text())


def reason_of(difference: str) -> str:
    """Return why a difference is accepted; empty if it is not."""
    for reason, patterns in reasons().items():
        if any(re.fullmatch(pattern, difference) for pattern in patterns):
            return reason
    return ""


def compare_facts(ours: Mapping[str, Any], theirs: Mapping[str, Any]) -> Iterator[str]:
    """Yield how two sets of facts differ, leaving out the parts of a missing or extra subject."""
    absent: tuple[str, ...] = ()
    for subject in sorted({*ours, *theirs}):
        if subject.startswith(absent):
            continue
        if subject not in ours or subject not in theirs:
            absent += (f"{subject}.", f"{subject}/")
            yield f"{subject}: {'extra' if subject in ours else 'missing'}"
        elif ours[subject] != theirs[subject]:
            yield f"{subject}: {ours[subject]}, but {theirs[subject]} in Kubernetes"


def schemas(served: ServedResources) -> tuple[Json, Json]:
    """Return the facts of our OpenAPI schemas, and those of the published stable kinds."""
    version = served.release.git_version
    file = resources.files("kubernetes_validate").joinpath(
        f"kubernetes-json-schema/{version}-local/_definitions.json"
    )
    if not file.is_file():
        raise ValueError(f"kubernetes-validate has no schemas of {version}; upgrade it")
    ours: Json = {}
    for build_document in openapi.documents(served.scheme).values():
        ours |= revised(build_document(), served.release).get("components", {}).get("schemas", {})
    return schema_facts(ours), schema_facts(json.loads(file.read_text())["$defs"])


def schema_facts(definitions: Json) -> Json:
    """Return the shape of each type and field that a stable kind refers to."""
    facts: Json = {}
    names = [name for name, schema in definitions.items() if KINDS in schema and is_stable(name)]
    for name in names:  # the list grows as references to other types are found
        schema = definitions[name]
        subject = f"type {name.removeprefix('io.k8s.')}"
        if subject in facts:
            continue
        own_kinds = [kind for kind in schema.get(KINDS, ()) if ".meta." not in name]
        facts[subject] = {
            "required": sorted(schema.get("required", ())),
            "map-type": schema.get("x-kubernetes-map-type"),
            "kinds": [sorted(kind.items()) for kind in own_kinds],
        }
        for field, field_schema in schema.get("properties", {}).items():
            field_shape = shape(field_schema)
            facts[f"{subject}.{field}"] = field_shape
            names += re.findall(r'"ref": "([^"]+)"', json.dumps(field_shape))
    return facts


def shape(schema: Json) -> Json:
    """Return the compared keywords of a field's schema, in one form for both sides."""
    schema = {**schema, **schema.get("allOf", [{}])[0]}
    kept = {key: schema[key] for key in COMPARED_KEYWORDS if key in schema}
    if "$ref" in schema:
        kept["ref"] = schema["$ref"].rpartition("/")[2]
    if isinstance(kept.get("type"), list):
        kept["type"] = next(name for name in kept["type"] if name != "null")
    for key in ("items", "additionalProperties"):
        if key in kept:
            kept[key] = shape(kept[key])
    return kept


def discovery(served: ServedResources) -> tuple[Json, Json]:
    """Return the kind, scope and verbs of our resources, and those of the published stable ones."""
    from lightkube import resources as published
    from lightkube.core.resource import NamespacedResource, api_info

    ours: Json = {}
    for endpoint in served.all():
        name = f"resource {endpoint.resource.api_version}/{endpoint.resource.plural}"
        ours[name] = endpoint.resource.kind, endpoint.resource.namespaced, sorted(endpoint.verbs)
        for part, subresource in endpoint.subresources.items():
            ours[f"{name}/{part}"] = () if part in STREAMED else sorted(subresource.verbs)
    theirs: Json = {}
    for module in pkgutil.iter_modules(published.__path__):
        members = vars(importlib.import_module(f"{published.__name__}.{module.name}")).values()
        resource_classes = [member for member in members if hasattr(member, "_api_info")]
        for class_ in resource_classes:
            info = api_info(class_)
            owner = info.parent or info.resource
            verbs = {VERBS.get(verb, verb) for verb in info.verbs}
            name = f"resource {owner.api_version}/{info.plural}"
            if info.action:
                theirs[f"{name}/{info.action}"] = () if info.action in STREAMED else sorted(verbs)
            else:
                theirs[name] = owner.kind, issubclass(class_, NamespacedResource), sorted(verbs)
    return ours, {name: fact for name, fact in theirs.items() if is_stable(name)}


def is_stable(name: str) -> bool:
    """Return whether a name has no alpha or beta version."""
    return not re.search(r"\bv\d+(alpha|beta)\d+\b", name)


def compare_gates(release: Release) -> Iterator[str]:
    """Yield the gates that we lack, or that have another default."""
    table = release_table.load()
    text = re.sub(r"#.*\n", "", GATES.read_text())
    if f"{release.minor}+" not in text:
        yield "gates: none of this release are recorded"
    for entry in text.split("\n\n"):
        history, _, names = entry.partition(":")
        theirs = release_table.Feature("", history, {}).state(release.minor)
        if not theirs:  # these gates do not exist in this release
            continue
        for name in names.split():
            feature = table.gates.get(name) or table.fixed.get(name)
            ours = feature.state(release.minor) if feature else ""
            if name in table.fixed:  # we cannot switch it, so "on" and "locked" are the same
                is_on_here = ours == "+"
                is_on_in_kubernetes = theirs != "-"
                if is_on_here == is_on_in_kubernetes:
                    ours = theirs
                elif not ours:
                    ours = "-"
            if ours != theirs:
                yield f"gate {name}: {STATES[ours]}, but {STATES[theirs]} in Kubernetes"
            elif theirs != "-" and name in table.unimplemented:
                yield f"gate {name}: not implemented"


def gate_state(spec: Json) -> str:
    """Return the symbol in STATES for an entry of a feature's `versionedSpecs`."""
    if not spec["default"]:
        return "-"
    return "!" if spec["lockToDefault"] else "+"


def gate_record(features: list[Json]) -> str:
    """Return the text of upstream_gates.txt for Kubernetes' versioned_feature_list.yaml."""
    by_history = defaultdict(list)
    for feature in features:
        states: dict[int, str] = {}
        # Of two entries for one release, the second needs --min-compatibility-version.
        for spec in reversed(feature["versionedSpecs"]):
            minor = int(spec["version"].split(".")[1])
            states[minor] = gate_state(spec)
        # The history starts with the state in the oldest release that we emulate.
        steps = {max(minor, releases.OLDEST): states[minor] for minor in sorted(states)}
        history = " ".join(f"{minor}{state}" for minor, state in steps.items())
        by_history[history].append(feature["name"])
    entries = (f"{history}: {' '.join(by_history[history])}" for history in sorted(by_history))
    header = (
        "# Kubernetes' feature gates by their history. Written by compare_release.py --record.\n"
    )
    return header + "\n\n".join(textwrap.fill(entry, 100) for entry in entries) + "\n"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
