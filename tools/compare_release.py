"""Compare an emulated release with what Kubernetes published for it, and print the differences.

    tools/compare_release.py [VERSION] [--all] [--record versioned_feature_list.yaml]

- Schemas come from the package kubernetes-validate.
- Discovery comes from the package lightkube-models, which describes one release.
- Feature gates come from upstream_gates.txt, which --record writes from Kubernetes' own list.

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
COMPARED = (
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
VERBS = {"post": "create", "put": "update", "global_list": "list", "global_watch": "watch"}
STATES = {"": "unknown", "-": "off", "+": "on", "!": "locked"}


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
        found = {text: reason_of(text) for text in differences(release)}
    except ValueError as error:
        parser.error(str(error))
    for text, reason in found.items():
        if options.all or not reason:
            print(f"{text}  # {reason}" if reason else text)
    return 0 if all(found.values()) else 1


def differences(release: Release) -> list[str]:
    """Return each difference as `RELEASE SUBJECT: WHAT`. Raises ValueError without schemas."""
    full = scheme.without(frozenset(release.without("fields")))
    served = ServedResources(full, release, addons=False)
    found = [*compared(*schemas(served)), *gates(release)]
    if metadata.version("lightkube-models").startswith(f"{release.name}."):
        found += compared(*discovery(served))
    elif release.minor >= releases.LATEST:
        found.append("discovery: lightkube-models describes another release")
    return [f"{release.name} {text}" for text in found]


def reasons() -> dict[str, list[str]]:
    """Return the patterns of the known differences, by their reason."""
    return tomllib.loads(REASONS.read_text())


def reason_of(difference: str) -> str:
    """Return why a difference is accepted; empty if it is not."""
    for reason, patterns in reasons().items():
        if any(re.fullmatch(pattern, difference) for pattern in patterns):
            return reason
    return ""


def compared(ours: Mapping[str, Any], theirs: Mapping[str, Any]) -> Iterator[str]:
    """Compare facts by their subjects. Nothing is said about the parts of a missing subject."""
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
    for make in openapi.documents(served.scheme).values():
        ours |= revised(make(), served.release).get("components", {}).get("schemas", {})
    return schema_facts(ours), schema_facts(json.loads(file.read_text())["$defs"])


def schema_facts(definitions: Json) -> Json:
    """Return the shape of each type and field that a stable kind refers to."""
    facts: Json = {}
    names = [name for name, each in definitions.items() if KINDS in each and is_stable(name)]
    for name in names:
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
        for field, member in schema.get("properties", {}).items():
            facts[f"{subject}.{field}"] = member = shape(member)
            names += re.findall(r'"ref": "([^"]+)"', json.dumps(member))
    return facts


def shape(schema: Json) -> Json:
    """Return the compared keywords of a field's schema, in one form for both sides."""
    schema = {**schema, **schema.get("allOf", [{}])[0]}
    kept = {key: schema[key] for key in COMPARED if key in schema}
    if "$ref" in schema:
        kept["ref"] = schema["$ref"].rpartition("/")[2]
    if isinstance(kept.get("type"), list):
        kept["type"] = next(name for name in kept["type"] if name != "null")
    return kept | {
        key: shape(kept[key]) for key in ("items", "additionalProperties") if key in kept
    }


def discovery(served: ServedResources) -> tuple[Json, Json]:
    """Return the kind, scope and verbs of our resources, and those of the published stable ones."""
    from lightkube import resources as published
    from lightkube.core.resource import NamespacedResource, api_info

    ours: Json = {}
    for each in served.all():
        name = f"resource {each.resource.api_version}/{each.resource.plural}"
        ours[name] = each.resource.kind, each.resource.namespaced, sorted(each.verbs)
        for part, subresource in each.subresources.items():
            ours[f"{name}/{part}"] = () if part in STREAMED else sorted(subresource.verbs)
    theirs: Json = {}
    for module in pkgutil.iter_modules(published.__path__):
        classes = vars(importlib.import_module(f"{published.__name__}.{module.name}")).values()
        for class_ in (each for each in classes if hasattr(each, "_api_info")):
            info = api_info(class_)
            owner = info.parent or info.resource
            verbs = {VERBS.get(v, v) for v in info.verbs}
            name = f"resource {owner.api_version}/{info.plural}"
            if info.action:
                theirs[f"{name}/{info.action}"] = () if info.action in STREAMED else sorted(verbs)
            else:
                theirs[name] = owner.kind, issubclass(class_, NamespacedResource), sorted(verbs)
    return ours, {name: fact for name, fact in theirs.items() if is_stable(name)}


def is_stable(name: str) -> bool:
    """Return whether a name has no alpha or beta version."""
    return not re.search(r"\bv\d+(alpha|beta)\d+\b", name)


def gates(release: Release) -> Iterator[str]:
    """Yield the gates that we lack, or that have another default."""
    table = release_table.load()
    text = re.sub(r"#.*\n", "", GATES.read_text())
    if f"{release.minor}+" not in text:
        yield "gates: none of this release are recorded"
    for entry in text.split("\n\n"):
        history, _, names = entry.partition(":")
        theirs = release_table.Feature("", history, {}).state(release.minor)
        for name in names.split() if theirs else ():
            feature = table.gates.get(name) or table.fixed.get(name)
            ours = feature.state(release.minor) if feature else ""
            if name in table.fixed:  # locked or not, it cannot be switched
                ours = theirs if (ours == "+") == (theirs != "-") else ours or "-"
            if ours != theirs:
                yield f"gate {name}: {STATES[ours]}, but {STATES[theirs]} in Kubernetes"
            elif theirs != "-" and name in table.unimplemented:
                yield f"gate {name}: not implemented"


def gate_record(features: list[Json]) -> str:
    """Return the text of upstream_gates.txt for Kubernetes' versioned_feature_list.yaml."""
    by_history = defaultdict(list)
    for feature in features:
        states: dict[int, str] = {}
        # Of two entries for one release, the second needs --min-compatibility-version.
        for spec in reversed(feature["versionedSpecs"]):
            state = "-" if not spec["default"] else "!" if spec["lockToDefault"] else "+"
            states[int(spec["version"].split(".")[1])] = state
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
