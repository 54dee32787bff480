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


def has_template(which: tuple[str, str]) -> bool:
    """Return whether objects of a group and plural hold the template of pods."""
    return which in _TEMPLATES


def template_of(which: tuple[str, str], obj: Json | None) -> Json | None:
    """Return the template of pods in an object, None without any."""
    found = trees.at(obj, _TEMPLATES[which])
    return found if isinstance(found, dict) else None
