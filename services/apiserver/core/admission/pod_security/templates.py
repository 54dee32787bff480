"""Finds the pod template in each workload kind."""

from collections.abc import Mapping
from typing import Final

from pybernetes.machinery.resource import Json

from ... import trees

_TEMPLATES: Final[Mapping[tuple[str, str], str]] = {
    ("", "podtemplates"): "template",
    ("", "replicationcontrollers"): "spec.template",
    ("apps", "daemonsets"): "spec.template",
    ("apps", "deployments"): "spec.template",
    ("apps", "replicasets"): "spec.template",
    ("apps", "statefulsets"): "spec.template",
    ("batch", "cronjobs"): "spec.jobTemplate.spec.template",
    ("batch", "jobs"): "spec.template",
}


def has_template(group_resource: tuple[str, str]) -> bool:
    """Return whether a (group, plural) resource has a pod template."""
    return group_resource in _TEMPLATES


def template_of(group_resource: tuple[str, str], obj: Json | None) -> Json | None:
    """Return an object's pod template, or None."""
    template = trees.at(obj, _TEMPLATES[group_resource])
    return template if isinstance(template, dict) else None
