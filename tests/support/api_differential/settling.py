"""Tells from an object whether the API server's own controllers are done with it."""

from typing import Any

from pybernetes.machinery import conditions


def _condition(obj: dict[str, Any], type_: str) -> tuple[str, ...]:
    found = conditions.get(obj["status"].get("conditions") or [], type_) or {}
    return tuple(found.get(key, "") for key in ("status", "reason", "message"))


def _crd(crd: dict[str, Any]) -> bool:
    metadata = crd["metadata"]
    if "customresourcecleanup.apiextensions.k8s.io" in metadata.get("finalizers", ()):
        return "deletionTimestamp" not in metadata
    status, reason, _ = _condition(crd, "Established")
    is_established = status == "True" or reason == "InvalidCABundle"
    return crd["spec"]["names"] == crd["status"]["acceptedNames"] and is_established


def _api_service(obj: dict[str, Any]) -> bool:
    expected = ("True", "Local", "Local APIServices are always available")
    if service := obj["spec"].get("service"):
        message = f'service/{service["name"]} in "{service["namespace"]}" is not present'
        expected = ("False", "ServiceNotFound", message)
    return _condition(obj, "Available") == expected


def _flow_schema(obj: dict[str, Any]) -> bool:
    status, reason, message = _condition(obj, "Dangling")
    is_current = f'"{obj["spec"]["priorityLevelConfiguration"]["name"]}"' in message
    expected = ("False", "Found") if message.endswith("it exists") else ("True", "NotFound")
    return is_current and (status, reason) == expected


SETTLED = {"CustomResourceDefinition": _crd, "APIService": _api_service, "FlowSchema": _flow_schema}
