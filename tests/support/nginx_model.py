"""A small model of how ingress-nginx chooses a server and a location. It shares no code with the
gateway, and works on plain manifests.
"""

import posixpath
import re
from dataclasses import dataclass, field
from urllib.parse import unquote

from pybernetes.machinery.resource import Json


def note(ingress: Json, name: str) -> str:
    """Return an ingress-nginx annotation."""
    return str(ingress["metadata"]["annotations"].get(f"nginx.ingress.kubernetes.io/{name}", ""))


@dataclass
class Location:
    """A location block. It has the annotations of `ingress`, and gives 404 without a `service`."""

    path: str = "/"
    is_exact: bool = False
    ingress: Json | None = None
    service: str = ""
    is_placeholder: bool = False

    @property
    def wants_regex(self) -> bool:
        if self.ingress is None or not self.ingress["spec"].get("rules"):
            return False
        target = note(self.ingress, "rewrite-target")
        return note(self.ingress, "use-regex") == "true" or target not in ("", self.path)


@dataclass
class Server:
    """A server block."""

    name: str
    locations: list[Location]
    aliases: list[str] = field(default_factory=list)
    refuses_all: bool = False
    has_certificate: bool = False

    def add(self, new: Location) -> None:
        for index, old in enumerate(self.locations):
            if old.path == new.path:
                if old.is_exact != new.is_exact:
                    break
                if old.is_placeholder:
                    self.locations[index] = new
                return
        self.locations.append(new)

    def locate(self, target: str) -> Location | None:
        """Return the location for a request; None if nginx adds a slash with a redirect."""
        decoded = unquote(target)
        path = posixpath.normpath("/" + decoded.lstrip("/"))
        path += "/" * (path != "/" and decoded.endswith(("/", "/.", "/..")))
        blocks = self._blocks()
        if any(each.wants_regex for each in self.locations):
            return next(x for text, _, x in blocks if re.search(f"^{text}", path, re.IGNORECASE))
        for text, is_exact, location in blocks:
            if is_exact and text == path:
                return location
        prefixes = [(text, location) for text, is_exact, location in blocks if not is_exact]
        if path + "/" in dict(prefixes) and path not in dict(prefixes):
            return None
        return max((x for x in prefixes if path.startswith(x[0])), key=lambda x: len(x[0]))[1]

    @property
    def is_valid(self) -> bool:
        """Whether nginx loads it. It refuses one prefix in two spellings, such as /a and /a/."""
        prefixes = {each.path for each in self.locations if not each.is_exact}
        is_regex = any(each.wants_regex for each in self.locations)
        return is_regex or len({each.rstrip("/") for each in prefixes}) == len(prefixes)

    def _blocks(self) -> list[tuple[str, bool, Location]]:
        """A prefix becomes two blocks: one for the path itself, and one for all below it."""
        blocks = []
        exact = [each.path for each in self.locations if each.is_exact]
        longest_first = sorted(self.locations, key=lambda x: x.path, reverse=True)
        for each in sorted(longest_first, key=lambda x: -len(x.path.encode())):
            if each.is_exact or each.wants_regex or each.path == "/":
                blocks.append((each.path, each.is_exact, each))
                continue
            blocks.append((each.path.removesuffix("/") + "/", False, each))
            if each.path not in exact:
                blocks.append((each.path, True, each))
        return blocks


def _service(ingress: Json, backend: Json | None) -> str:
    return f"{ingress['metadata']['namespace']}/{backend['service']['name']}" if backend else ""


class Nginx:
    """The configuration for a set of Ingresses."""

    def __init__(self, ingresses: list[Json]) -> None:
        ingresses = sorted(
            ingresses, key=lambda x: "{namespace}/{name}".format(**x["metadata"]), reverse=True
        )
        ingresses.sort(key=lambda each: each["metadata"]["creationTimestamp"])
        self.servers = {"": Server("", [Location(is_placeholder=True)])}
        for each in ingresses:
            if note(each, "canary") != "true":
                self._add_servers(each)
        first_user: dict[str, Json] = {}
        for each in ingresses:
            first_user.setdefault(_service(each, each["spec"].get("defaultBackend")), each)
            for rule in each["spec"].get("rules", ()):
                server = self.servers.get(rule["host"], self.servers[""])
                server.refuses_all |= bool(note(each, "auth-tls-secret") and "http" in rule)
                for path in rule["http"]["paths"] if "http" in rule else ():
                    service = _service(each, path["backend"])
                    if note(first_user.setdefault(service, each), "canary") != "true":
                        is_exact = path["pathType"] == "Exact"
                        server.add(Location(path["path"], is_exact, each, service))

    def _add_servers(self, ingress: Json) -> None:
        spec = ingress["spec"]
        root = Location("/", False, ingress, _service(ingress, spec.get("defaultBackend")))
        if not spec.get("rules"):
            self.servers[""].add(root)
        root.is_placeholder = bool(spec.get("rules"))
        for host in (each["host"] for each in spec.get("rules", ())):
            server = self.servers.setdefault(host, Server(host, [root]))
            server.aliases = server.aliases or note(ingress, "server-alias").split()
            server.refuses_all |= "deny all" in note(ingress, "server-snippet")
            server.has_certificate |= any(host in each["hosts"] for each in spec.get("tls", ()))

    def server_for(self, host: str) -> Server:
        """A request has one server: that with its name, its alias, its wildcard, or the default."""
        by_name = sorted(self.servers.values(), key=lambda each: each.name or "_")
        candidates = [self.servers.get(host), *(x for x in by_name if host in x.aliases)]
        candidates += (self.servers.get("*." + host.partition(".")[2]), self.servers[""])
        return next(filter(None, candidates))
