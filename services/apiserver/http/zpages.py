"""`/statusz` and `/flagz`: the server's version, uptime and settings. Loaded on first use.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/server/statusz and flagz.
"""

from collections.abc import Iterable, Mapping
from datetime import datetime

import orjson

from pybernetes.component.config import describe
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import NotAcceptable
from pybernetes.machinery.resource import Json

from ..wire.decode import JSON_TYPE, YAML_TYPE
from ..wire.messages import TEXT_TYPE, Response
from ..wire.negotiate import Form, accepted
from .render import response

COMPONENT = "apiserver"
GROUP = "config.k8s.io"
VERSIONS = ("v1beta1", "v1alpha1")
_API_PATHS = ("/api", "/apis", "/openapi", "/openid", "/.well-known")
_NOTICE = "Warning: This page is for debugging, and its format may change."


def statusz(
    accept: str, version: Json, started: datetime, now: datetime, paths: Iterable[str]
) -> Response:
    """Return `/statusz`. Raises NotAcceptable."""
    uptime_s = max(0, int((now - started).total_seconds()))
    roots = sorted({"/" + path.split("/")[1] for path in paths}.difference(_API_PATHS))
    status = {
        "startTime": timestamps.format(started),
        "uptimeSeconds": uptime_s,
        "goVersion": version["goVersion"],
        "binaryVersion": version["gitVersion"].removeprefix("v"),
        "emulationVersion": f"{version['emulationMajor']}.{version['emulationMinor']}",
        "paths": roots,
    }
    lines = {
        "Started": status["startTime"],
        "Up": f"{uptime_s // 3600} hr {uptime_s // 60 % 60:02} min {uptime_s % 60:02} sec",
        "Binary version": status["binaryVersion"],
        "Emulation version": status["emulationVersion"],
        "Paths": " ".join(roots),
    }
    return _page("Statusz", accept, status, lines)


def flagz(accept: str, config: object) -> Response:
    """Return `/flagz`, without the values of secret settings. Raises NotAcceptable."""
    flags = {name.replace("_", "-"): text for name, text in sorted(describe(config).items())}
    return _page("Flagz", accept, {"flags": flags}, flags)


def _page(kind: str, accept: str, content: Json, lines: Mapping[str, object]) -> Response:
    """Return `lines` as plain text, or `content` as an object, as the Accept header asks.

    A client asks for the object like this: `application/json;as=Statusz;g=config.k8s.io;v=v1beta1`.
    """
    for media_type, parameters in accepted(accept or "*/*"):
        if media_type in ("text/plain", "text/*", "*/*"):
            body = "".join(f"{name}: {value}\n" for name, value in lines.items())
            text = f"\n{COMPONENT} {kind.lower()}\n{_NOTICE}\n\n{body}"
            return Response(200, text.encode(), TEXT_TYPE)
        is_named = (parameters.get("as"), parameters.get("g")) == (kind, GROUP)
        if media_type in (JSON_TYPE, YAML_TYPE) and is_named and parameters.get("v") in VERSIONS:
            head = {"kind": kind, "apiVersion": f"{GROUP}/{parameters['v']}"}
            tree = {**head, "metadata": {"name": COMPONENT}, **content}
            return response(orjson.dumps(tree), Form(media_type))
    structured = f"with as={kind};g={GROUP};v={VERSIONS[0]}"
    raise NotAcceptable(
        "only the following media types are accepted:"
        f" text/plain, or {JSON_TYPE} or {YAML_TYPE} {structured}"
    )
