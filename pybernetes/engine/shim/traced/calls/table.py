"""Collects the handlers of all traced system calls."""

from functools import partial

from ....spec import Spec
from ..processors import CPU
from ..root import Root
from ..stops import Handlers
from ..thread import Handler
from . import attributes, entries, metadata, opening, paths, privileges, programs, system, users
from .sockets import SocketCalls


def handlers_by_number(root: Root, spec: Spec) -> Handlers:
    """Return a container's handlers by system call number, for this CPU architecture."""
    handlers_with_root = {
        **opening.HANDLERS,
        **metadata.HANDLERS,
        **paths.HANDLERS,
        **entries.HANDLERS,
        **attributes.HANDLERS,
        **programs.HANDLERS,
        **system.HANDLERS,
    }
    handlers: dict[str, Handler] = {
        **{name: partial(handler, root) for name, handler in handlers_with_root.items()},
        "kill": partial(system.kill, root, spec),
        **users.HANDLERS,
        **privileges.HANDLERS,
        **SocketCalls(root, spec).handlers(),
    }
    return {CPU.numbers[name]: handler for name, handler in handlers.items() if name in CPU.numbers}
