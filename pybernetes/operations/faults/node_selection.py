"""Finds the nodes that `pybernetes node` is to act on, by name or by label."""

import http.client
from collections.abc import Mapping, Sequence
from contextlib import closing
from urllib.parse import urlencode

import orjson

from pybernetes.cluster.local_nodes import local_nodes
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.trust import client_context
from pybernetes.primitives.phrases import format_names
from pybernetes.rules.node_labels import SIMULATED

API_TIMEOUT_S = 10.0
METADATA_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"


def select(spec: ClusterSpec, names: Sequence[str], selector: str = "") -> list[str]:
    """Return the named or selected nodes, all of which can have a fault. Raises ClusterError.

    The nodes of this machine are found by name even while the API server is down.
    """
    if bool(names) == bool(selector):
        raise ClusterError("name the nodes, or select them with a label selector, but not both")
    local = local_nodes(spec)
    if names and all(name in local for name in names):
        return [*dict.fromkeys(names)]
    labels_by_node = _list_nodes(spec, selector)
    if selector and not labels_by_node:
        raise ClusterError(f'no node matches the selector "{selector}"')
    chosen = [*dict.fromkeys(names or labels_by_node)]
    for name in chosen:
        if name in local:
            continue
        if name not in labels_by_node:
            known = f"; the nodes are {format_names(labels_by_node)}" if labels_by_node else ""
            raise ClusterError(f'there is no node "{name}"{known}')
        if not (spec.has_simulated and SIMULATED in labels_by_node[name]):
            raise ClusterError(
                f"this cluster does not run the agent of {name} on this machine; run the command"
                " on that node's machine, or stop or disconnect the machine itself"
            )
    return chosen


def _list_nodes(spec: ClusterSpec, selector: str) -> dict[str, Mapping[str, str]]:
    """Return the labels of the matching Nodes, by name.

    Importing our API client would take longer than a fault may take to begin.
    """
    if spec.worker:
        own = format_names(local_nodes(spec))
        raise ClusterError(f"a worker cannot look up nodes; name one of its own: {own}")
    context = client_context(ca_file=spec.pki / "ca.crt")
    context.load_cert_chain(spec.pki / "admin.crt", spec.pki / "admin.key")
    connection = http.client.HTTPSConnection(
        spec.api_address, spec.api_port, timeout=API_TIMEOUT_S, context=context
    )
    path = f"/api/v1/nodes?{urlencode({'labelSelector': selector})}"
    try:
        with closing(connection):
            connection.request("GET", path, headers={"Accept": METADATA_ONLY})
            response = connection.getresponse()
            body = orjson.loads(response.read())
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise ClusterError(f"cannot list the nodes: {error}") from error
    if response.status != http.HTTPStatus.OK:
        raise ClusterError(f"cannot list the nodes: {body.get('message', response.reason)}")
    metadata = (item["metadata"] for item in body["items"] or ())
    return {meta["name"]: meta.get("labels", {}) for meta in metadata}
