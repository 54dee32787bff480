"""The messages that the web console's page sends over its WebSocket; see static/protocol.d.ts.

After a `Hello`, the page opens a channel for each view or action with a `Request`. The other
classes are the parameters of those channels, which msgspec validates.
"""

from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from pybernetes.machinery import names
from pybernetes.machinery.errors import BadRequest

NAME_CHARS_MAX = 1024
SEARCH_CHARS_MAX = 1024
INT32_MAX = 2**31 - 1

Text = Annotated[str, Meta(max_length=NAME_CHARS_MAX)]
Name = Annotated[str, Meta(min_length=1, max_length=NAME_CHARS_MAX)]
Search = Annotated[str, Meta(max_length=SEARCH_CHARS_MAX)]
Count = Annotated[int, Meta(ge=0, le=INT32_MAX)]
ChannelId = Annotated[int, Meta(ge=0, le=2**53)]  # JavaScript's integers are exact up to here


class Hello(Struct, frozen=True):
    """The first message of a socket, with a one-time login code or the token of a session."""

    login: str = ""
    session: str = ""


class Request(Struct, frozen=True):
    """Opens the channel `id`, of the type named in `open`, or closes the channel `close`."""

    id: ChannelId | None = None
    open: Text = ""
    params: Any = None
    close: ChannelId | None = None


class Nothing(Struct, frozen=True, kw_only=True):
    """The parameters of a channel that takes none, and the base of all other parameter classes.

    Unknown fields are allowed, so that the page can pass any object that has the required ones.
    """


class Scope(Nothing, frozen=True, kw_only=True):
    """A namespace; empty for all of them, or for a cluster-scoped object."""

    namespace: Text = ""

    def __post_init__(self) -> None:
        if self.namespace and (problems := names.dns1123_label_errors(self.namespace)):
            raise ValueError(f'namespace: Invalid value: "{self.namespace}": {problems[0]}')


class Searched(Scope, frozen=True, kw_only=True):
    """A namespace, and words to search for."""

    search: Search = ""


class Listing(Searched, frozen=True, kw_only=True):
    """One page of a resource's objects."""

    resource: Name
    sort: Text = ""
    descending: bool = False
    offset: Count = 0


class _Object(Scope, frozen=True, kw_only=True):
    name: Name

    def __post_init__(self) -> None:
        super().__post_init__()
        if problems := names.path_segment_errors(self.name):
            raise ValueError(f'name: Invalid value: "{self.name}": {problems[0]}')


class Ref(_Object, frozen=True, kw_only=True):
    """A reference to one object."""

    resource: Name


class Logs(_Object, frozen=True, kw_only=True):
    """One container's log; an empty `container` is the pod's default one."""

    container: Text = ""
    previous: bool = False
    timestamps: bool = False


class Events(Ref, frozen=True, kw_only=True):
    """The Events of one object; an empty `uid` includes earlier objects of its name."""

    uid: Text = ""


class Drain(Ref, frozen=True, kw_only=True):
    """The node to drain; `force` also evicts pods without a controller or with an emptyDir."""

    force: bool = False


class Scale(Ref, frozen=True, kw_only=True):
    """The desired replicas."""

    replicas: Count


class Rollback(Ref, frozen=True, kw_only=True):
    """The revision to return to; 0 is the previous one."""

    revision: Count


class Cordon(Ref, frozen=True, kw_only=True):
    """Cordons or uncordons a node."""

    unschedulable: bool


class Save(Ref, frozen=True, kw_only=True, rename="camel"):
    """An edit from `original` to `yaml`."""

    original: str
    yaml: str
    dry_run: bool


def parse[P: Nothing](params: Any, expected: type[P]) -> P:
    """Return a channel's parameters. Raises BadRequest."""
    try:
        return msgspec.convert(params, expected)
    except msgspec.ValidationError as error:
        raise BadRequest(f"invalid parameters: {error}") from None
