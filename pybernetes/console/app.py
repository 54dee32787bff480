"""The main program of `pybernetes console`: serves the web console until SIGINT or SIGTERM."""

import asyncio
import errno
import os
import secrets
import signal
import socket
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

import uvloop

from pybernetes.client.connection import Connection, connection_to, open_connection
from pybernetes.client.kubeconfig import Access, KubeconfigError
from pybernetes.diagnosis.evidence import Addresses
from pybernetes.machinery.errors import ApiError, Forbidden, Unauthorized
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport.event_loop import EventLoop

from . import live, login_file, terminal
from .cluster import FIELD_MANAGER, Cluster
from .core.sessions import LOGIN_LIFETIME_S, Sessions
from .server import serving

ADDRESS = "127.0.0.1"
TOKEN_BYTES = 24


class ConsoleError(Exception):
    """The console cannot start."""


@dataclass(frozen=True, slots=True)
class Options:
    """The command's flags."""

    credentials: Path | Access
    """A kubeconfig path, or already loaded credentials."""
    context: str
    ports: tuple[int, ...]
    """Candidate ports; the first free one is used."""
    opens_browser: bool
    components: Addresses
    """The addresses of the controller and the proxy, whose reports the diagnosis uses."""
    hint: Callable[[str], str]
    """Rewrites a message so that the `pybernetes` commands that it suggests use this cluster."""
    faults: Path | None = None
    """The directory of the node faults, if the cluster runs on this machine."""


def run(options: Options, echo: Callable[[str], None]) -> None:
    """Serve the console; `echo` prints a line. Raises ConsoleError."""
    with _listen(options.ports) as listener, suppress(asyncio.CancelledError):
        try:
            uvloop.run(_serve(listener, options, echo), loop_factory=EventLoop)
        except KubeconfigError as error:
            raise ConsoleError(str(error)) from None


def _listen(ports: tuple[int, ...]) -> socket.socket:
    """Listen on the first of the ports that is free. Raises ConsoleError."""
    try:
        return socket.create_server((ADDRESS, ports[0]))
    except OSError as error:
        other_ports = ports[1:]
        if error.errno == errno.EADDRINUSE and other_ports:
            return _listen(other_ports)
        reason = os.strerror(error.errno or 0)
        raise ConsoleError(
            f"cannot listen on {ADDRESS}:{ports[0]}: {reason}; choose another --port"
        ) from None


async def _serve(listener: socket.socket, options: Options, echo: Callable[[str], None]) -> None:
    loop = asyncio.get_running_loop()
    main_task = asyncio.current_task()
    assert main_task is not None
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # nohup, for one, ignores SIGHUP
            loop.add_signal_handler(number, main_task.cancel)
    _, port = listener.getsockname()
    origin = f"http://{ADDRESS}:{port}"
    sessions = Sessions(lambda: secrets.token_urlsafe(TOKEN_BYTES))
    credentials = options.credentials
    if isinstance(credentials, Access):
        connecting = connection_to(credentials, FIELD_MANAGER)
    else:
        connecting = open_connection(
            credentials, context=options.context, field_manager=FIELD_MANAGER
        )
    async with connecting as clients:
        user = await _read_user_name(clients)
        async with asyncio.TaskGroup() as tasks:
            cluster = Cluster(
                clients, user, options.components, tasks, options.hint, options.faults
            )

            def new_link() -> str:
                return f"{origin}/#login={sessions.new_login(cluster.clock.now().timestamp())}"

            async with serving(listener, cluster, sessions), AsyncExitStack() as cleanup:
                display_name = user if user.isprintable() else repr(user)
                echo(f"Console for {cluster.server} as {display_name}.")
                _offer_links(new_link, echo)
                if options.opens_browser and (program := terminal.browser(os.environ)):
                    # It gets a link of its own, so the printed one works whatever happens to that.
                    _open_browser(program, new_link(), cleanup, echo)
                live.prepare()
                # Read all namespaces ("") while the browser starts. A watch keeps running for a
                # while after its block ends, so the first page finds the data ready.
                async with cluster.live.watch(""):
                    pass
                await cluster.connection.run()  # probes the API server until a signal cancels this


def _offer_links(new_link: Callable[[], str], echo: Callable[[str], None]) -> None:
    """Print a login link, and another at each press of Enter."""
    loop = asyncio.get_running_loop()
    link = new_link()
    echo(f"Log in with this link. It works once, within {LOGIN_LIFETIME_S // 60} minutes:")
    echo(f"  {link}")

    def print_new_link() -> None:
        echo(f"  {new_link()}")

    has_terminal = terminal.on_enter(lambda: loop.call_soon_threadsafe(print_new_link))
    if has_terminal:
        echo("Press Enter for a new link, or Ctrl-C to stop.")


def _open_browser(
    program: str, link: str, cleanup: AsyncExitStack, echo: Callable[[str], None]
) -> None:
    """Log a browser in through a file, which is removed when its link expires, or by `cleanup`."""
    try:
        path = login_file.write(Path(os.path.expanduser("~")).absolute(), link)
        remove_file = partial(path.unlink, missing_ok=True)
        cleanup.callback(remove_file)
        asyncio.get_running_loop().call_later(LOGIN_LIFETIME_S, remove_file)
        terminal.open_link(program, login_file.url_of(path, program, os.environ))
    except OSError as error:
        echo(f"Cannot start {program}: {error}. Open the link above yourself.")


async def _read_user_name(clients: Connection) -> str:
    """Return the user's name, which also checks the server and the credentials."""
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}
    path = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
    try:
        response = await clients.rest.request("POST", path, body=review)
    except Forbidden:
        return "an unknown user"
    except Unauthorized:
        problem = "rejects the kubeconfig's credentials; they may have expired"
        raise ConsoleError(f"{clients.access.url} {problem}") from None
    except ApiError as error:
        raise ConsoleError(f"cannot reach the API server: {error}") from None
    return str(response.json()["status"]["userInfo"]["username"])
