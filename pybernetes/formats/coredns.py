"""The part of CoreDNS' configuration that cluster DNS supports: `rewrite name`, `hosts`, `forward`.

The configuration is a ConfigMap. Its keys `Corefile` and `*.server` hold server blocks, such as
`example.org { forward . 10.0.0.1 }`, and `*.override` holds plugins without a block around them.
The proxy applies the configuration, and the API server warns of what is unsupported. Parsed domain
names are in lower case and end in a dot.

Source: coredns.io/plugins. Differs: a faulty directive is skipped, where CoreDNS refuses the whole
Corefile. Every server block also resolves the cluster's names and forwards others, and `hosts`
always falls through.
"""

import ipaddress
import re
from collections.abc import Callable, Mapping
from dataclasses import field
from typing import Final, NamedTuple

from pybernetes.machinery.names import PORT_MAX
from pybernetes.primitives.dataclass import dataclass

from . import corefile, regexps
from .corefile import Directive

CHARACTERS_MAX: Final = 128 << 10
PLUGINS_MAX: Final = 500
"""The most plugins in a ConfigMap, because an uncached query may have to pass them all.

A plugin counts once for every zone of its block.
"""
REGEXP_BYTES_MAX: Final = 32 << 10
SERVERS_MAX: Final = 3
WARNINGS_MAX: Final = 20
WARNING_CHARACTERS_MAX: Final = 250
ROOT: Final = "."
DNS_PORT: Final = 53

Server = tuple[str, int]
"""The IP address and port of a DNS server."""

_SILENTLY_IGNORED: Final = ("errors", "loadbalance", "loop", "reload")
"""The plugins that are ignored without a warning."""
_COREDNS_OWN_ADDRESS: Final = ("127.0.0.1", DNS_PORT)
"""The address at which CoreDNS reaches itself in its pod. Forwarding to it is ignored."""
_NAME: Final = re.compile(r"\.|(?=.{,254}$)(?:[a-z0-9_-]{1,63}\.)+")
"""A domain name: the root, or labels that each end in a dot, with 254 characters at most."""
_WITH_PORT: Final = re.compile(r"(?:\[(?P<ipv6>.+)\]|(?P<ipv4>[^:]+)):(?P<port>[0-9]{1,5})")
"""An address with a port, such as `10.0.0.1:53` or `[fd00::1]:53`."""
_GROUP_REFERENCE: Final = re.compile(r"\{([0-9]{1,3})\}")
"""A reference to a regular expression's group, such as `{1}`."""


class Rewrite(NamedTuple):
    """A `rewrite name` rule."""

    apply: Callable[[str], str | None]
    """Returns the new name, or None if the rule does not match."""
    is_last: bool
    """Whether a match ends the rewriting."""


@dataclass(slots=True)
class Block:
    """The settings for one zone."""

    rewrites: list[Rewrite] = field(default_factory=list)
    hosts: dict[str, list[str]] = field(default_factory=dict)
    """The IP addresses by host name."""
    forwards: dict[str, tuple[Server, ...]] = field(default_factory=dict)
    """The upstream servers by domain. An empty tuple stands for the host's resolvers."""


class Settings(NamedTuple):
    """The content of a ConfigMap."""

    blocks: list[tuple[str, Block]]
    """Pairs of a zone and its settings. A zone occurs once for each server block that names it."""
    warnings: list[str]
    """What is ignored, and why."""


def parse(data: Mapping[str, str]) -> Settings:
    """Parse the data of a ConfigMap. Raises ValueError for bad syntax, or beyond a limit."""
    if sum(map(len, data.values())) > CHARACTERS_MAX:
        raise ValueError(f"data: must have at most {CHARACTERS_MAX} characters")
    reader = _Reader()
    for key, text in sorted(data.items()):
        reader.read(key, text)
    warnings = reader.warnings
    if len(warnings) > WARNINGS_MAX:
        warnings[WARNINGS_MAX:] = [f"data: {len(warnings) - WARNINGS_MAX} more lines are ignored"]
    return Settings(reader.blocks, warnings)


def parse_server(text: str) -> Server:
    """Parse `IP` or `IP:PORT`. Raises ValueError."""
    host = text
    port = DNS_PORT
    if match := _WITH_PORT.fullmatch(text):
        host = match["ipv6"] or match["ipv4"]
        port = int(match["port"])
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        raise ValueError(f"{text!r} is not an IP address or IP:port") from None
    if address.is_unspecified or address.is_multicast or not 0 < port <= PORT_MAX:
        raise ValueError(f"{text!r} cannot be the address of a server")
    return str(address), port


class _Reader:
    """Collects the blocks and the warnings from the keys of one ConfigMap."""

    def __init__(self) -> None:
        self.blocks: list[tuple[str, Block]] = []
        self.warnings: list[str] = []
        self._current_key = ""
        self._plugin_count = 0

    def read(self, key: str, text: str) -> None:
        self._current_key = key
        if key != "Corefile" and not key.endswith((".override", ".server")):
            self.warnings.append(f"data[{key}]: ignored: not Corefile, *.override or *.server")
            return
        try:
            directives = corefile.parse(text)
            if key.endswith(".override") and directives:
                # Such a key has bare plugins, which apply to all names.
                directives = [Directive(line=1, words=[ROOT], block=directives)]
            for server_block in directives:
                self._read_server_block(server_block)
        except ValueError as error:
            raise ValueError(f"data[{key}]: {error}") from error

    def _read_server_block(self, server_block: Directive) -> None:
        if _is_custom_import(server_block):
            return
        try:
            if not server_block.block:
                raise ValueError("expected `ZONE {` and plugins; a plugin alone goes in *.override")
            zone_texts = " ".join(server_block.words).replace(",", " ").split()
            zones = [_parse_zone(text) for text in zone_texts]
        except ValueError as error:
            self._warn(server_block, str(error))
            return
        settings = Block()
        self.blocks += ((zone, settings) for zone in dict.fromkeys(zones))
        self._plugin_count += max(1, len(zones)) * len(server_block.block)
        if self._plugin_count > PLUGINS_MAX:
            raise ValueError(f"the ConfigMap must have at most {PLUGINS_MAX} plugins")
        for plugin in server_block.block:
            try:
                self._read_plugin(plugin, settings)
            except regexps.RegexpError as error:
                # Stop at the first, because every pattern that is too large takes long to compile.
                raise ValueError(f"line {plugin.line}: {error}") from error
            except ValueError as error:
                self._warn(plugin, str(error))

    def _read_plugin(self, plugin: Directive, settings: Block) -> None:
        match plugin.words:
            case ["rewrite", *words]:
                # The arguments may continue between braces, on further lines.
                words += (word for option in plugin.block for word in option.words)
                settings.rewrites.append(_parse_rewrite(words))
                # `answer value` would rewrite the records of a response. The rest of the rule still
                # applies.
                if "answer" in words and "value" in words[words.index("answer") :]:
                    self._warn(plugin._replace(words=["answer value"]), "it is not supported")
            case ["hosts", *words]:
                self._read_hosts(plugin, words, settings)
            case ["forward", *words]:
                self._warn_of_options(plugin)
                settings.forwards |= _parse_forward(words)
            case ["kubernetes", *zones]:
                # The cluster's names are always served, so this plugin is only checked. The .arpa
                # zones are for reverse lookups.
                domains = [zone for zone in zones if not zone.rstrip(".").endswith(".arpa")]
                if len(domains) > 1:
                    raise ValueError("the cluster has one domain; use `rewrite name suffix`")
                self._warn_of_options(plugin, "pods insecure", "fallthrough in-addr.arpa ip6.arpa")
            case [name, *_] if name not in _SILENTLY_IGNORED and not _is_custom_import(plugin):
                raise ValueError("cluster DNS supports only rewrite, hosts and forward")

    def _warn_of_options(self, plugin: Directive, *always_on: str) -> None:
        """Warn of a plugin's options, except those in `always_on`, which we apply anyway."""
        for option in plugin.block:
            if " ".join(option.words) not in always_on:
                self._warn(option, f"this option of {plugin.words[0]} is not supported")

    def _read_hosts(self, plugin: Directive, words: list[str], settings: Block) -> None:
        """Add the entries of a `hosts` plugin to `settings`.

        Each line is `ADDRESS NAME...` or an option.
        """
        if words:
            self._warn(plugin._replace(words=[" ".join(words)]), "hosts takes no file or zones")
        for entry in plugin.block:
            first_word, *host_names = entry.words
            try:
                if first_word in ("ttl", "fallthrough_unsupported"):
                    raise ValueError("this option of hosts is not supported")
                is_ignored_option = first_word in ("fallthrough", "no_reverse", "reload")
                if not is_ignored_option:
                    address = str(ipaddress.ip_address(first_word))
                    if not host_names:
                        raise ValueError("expected `ADDRESS NAME...`")
                    # Parse all names first, so that a bad one rejects the whole line.
                    names = [_parse_name(host) for host in host_names]
                    for name in names:
                        settings.hosts.setdefault(name, []).append(address)
            except ValueError as error:
                self._warn(entry, str(error))

    def _warn(self, directive: Directive, reason: str) -> None:
        """Record that a directive is ignored, and quote its first word.

        To quote another part of the line, callers pass a copy with other `words`.
        """
        text = f"line {directive.line}: {directive.words[0]!r} is ignored: {reason}"
        self.warnings.append(f"data[{self._current_key}]: {text[:WARNING_CHARACTERS_MAX]}")


def _is_custom_import(directive: Directive) -> bool:
    """Return whether a directive imports *.override or *.server, which are read anyway."""
    words = directive.words
    return words[0] == "import" and words[-1].endswith(("/*.override", "/*.server"))


def _absolute(text: str) -> str:
    return f"{text.lower().removesuffix('.')}."


def _parse_name(text: str) -> str:
    name = _absolute(text)
    if not _NAME.fullmatch(name):
        raise ValueError(f"{text!r} is not a domain name")
    return name


def _parse_zone(text: str) -> str:
    name = text.removeprefix("dns://").removesuffix(f":{DNS_PORT}")
    if ":" in name:
        raise ValueError(f"only plain DNS on port {DNS_PORT} is served")
    return _parse_name(name)


def _parse_forward(words: list[str]) -> dict[str, tuple[Server, ...]]:
    """Parse the arguments of `forward` into an entry of `Block.forwards`."""
    targets = words[1:]
    if not 1 <= len(targets) <= SERVERS_MAX:
        raise ValueError(f"expected a domain and 1 to {SERVERS_MAX} servers")
    domain = words[0]
    if targets == ["/etc/resolv.conf"]:
        return {_parse_name(domain): ()}
    servers = tuple(parse_server(target.removeprefix("dns://")) for target in targets)
    return {} if _COREDNS_OWN_ADDRESS in servers else {_parse_name(domain): servers}


def _parse_rewrite(words: list[str]) -> Rewrite:
    """Parse the arguments of `rewrite`.

    `answer name` needs no handling: our answers always carry the name of the question.
    """
    first_word = words[0] if words else None
    is_last = first_word != "continue"
    if first_word in ("stop", "continue"):
        words = words[1:]
    match words:
        case ["name", old, new]:
            return Rewrite(_renamer("exact", old, new), is_last)
        case ["name", kind, old, new, *answer] if answer[:1] in ([], ["answer"]):
            return Rewrite(_renamer(kind.lower(), old, new), is_last)
    raise ValueError("only `rewrite [stop|continue] name [TYPE] FROM TO [answer ...]` is supported")


def _renamer(kind: str, old: str, new: str) -> Callable[[str], str | None]:
    """Return `Rewrite.apply` for a kind of match, such as "suffix". Raises ValueError."""
    if kind == "exact":
        return {_parse_name(old): _parse_name(new)}.get
    if kind == "regex":
        return _regex_renamer(old, _absolute(new))
    old = _absolute(old)
    new = _absolute(new)
    if kind == "prefix":
        return lambda name: new + name.removeprefix(old) if name.startswith(old) else None
    if kind == "suffix":
        return lambda name: name.removesuffix(old) + new if name.endswith(old) else None
    if kind == "substring":
        return lambda name: name.replace(old, new) if old in name else None
    raise ValueError(f"{kind!r} is not exact, prefix, suffix, substring or regex")


def _regex_renamer(pattern: str, template: str) -> Callable[[str], str | None]:
    if "\\p" in pattern.lower():  # slow to compile
        raise ValueError("Unicode classes are not supported, because names are ASCII")
    regexp = regexps.compile(pattern)
    if not regexps.fits(pattern, REGEXP_BYTES_MAX):
        raise regexps.RegexpError("the regular expression is too large")
    # This raises unless the template gives a domain name.
    _parse_name(_GROUP_REFERENCE.sub("x", template))
    if any(int(number) > regexp.groups for number in _GROUP_REFERENCE.findall(template)):
        raise ValueError(f"{template!r} refers to a group that the regular expression lacks")

    def rename(name: str) -> str | None:
        if (match := regexp.search(name)) is None:
            return None
        return _GROUP_REFERENCE.sub(lambda group: match.group(int(group[1])) or "", template)

    return rename
