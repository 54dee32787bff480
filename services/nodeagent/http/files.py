"""Serves the host's log files, as Go's file server does.

Differs: a symlink is followed only if its target is also inside the log directory. Source: kubelet,
pkg/kubelet/kubelet.go (logServer), and Go, net/http/fs.go.
"""

import mimetypes
import os
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from stat import S_ISDIR, S_ISREG
from typing import Final
from urllib.parse import quote

from pybernetes.machinery import timestamps
from pybernetes.transport.http.reply import Reply
from pybernetes.uninterrupted import in_thread

from .responses import TEXT_TYPE, Response, text_response

LOGS: Final = Path("/var/log")
CHUNK_BYTES: Final = 256 << 10
HTML_TYPE: Final = "text/html; charset=utf-8"
NOT_FOUND: Final = text_response("404 page not found\n", 404)


async def serve(reply: Reply, path: str, root: Path = LOGS) -> Response | None:
    """Serve the file or directory at `path`, which is relative to `root`.

    A file is streamed to `reply`, and the result is None. A listing, a redirect or an error is
    returned for the caller to send.
    """
    # No thread still uses the file when it is closed, even after a cancellation.
    with ExitStack() as opened:
        try:
            file = await in_thread(_open, root, path, opened)
        except OSError, ValueError:
            return NOT_FOUND
        stat = os.fstat(file)
        if S_ISDIR(stat.st_mode):
            if path and not path.endswith("/"):
                return Response(b"", status=301, headers=[("Location", f"{path.split('/')[-1]}/")])
            return Response(await in_thread(_listing, file), HTML_TYPE)
        if not S_ISREG(stat.st_mode):
            return NOT_FOUND
        modified = timestamps.format_http(datetime.fromtimestamp(stat.st_mtime, UTC))
        kind = mimetypes.guess_type(path)[0] or TEXT_TYPE
        reply.start(200, [("Content-Type", kind), ("Last-Modified", modified)], stat.st_size)
        remaining = stat.st_size  # the file may grow meanwhile
        while remaining:
            chunk = await in_thread(os.read, file, min(remaining, CHUNK_BYTES))
            if not chunk:
                break
            remaining -= len(chunk)
            await reply.write(chunk)
        reply.end()
        return None


def _open(root: Path, path: str, opened: ExitStack) -> int:
    """Open a path below `root`. Raises OSError, or ValueError if it escapes `root`."""
    top = root.resolve()
    resolved = (top / path).resolve(strict=True)
    resolved.relative_to(top)  # raises ValueError for a path outside
    file = os.open(resolved, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK | os.O_NOFOLLOW)
    opened.callback(os.close, file)
    return file


def _listing(dir_fd: int) -> bytes:
    with os.scandir(dir_fd) as entries:
        names = sorted(f"{entry.name}/" if entry.is_dir() else entry.name for entry in entries)
    from html import escape  # rarely needed, and its entity table takes 0.4 MiB

    lines = [f'<a href="{quote(name)}">{escape(name)}</a>\n' for name in names]
    return f"<!doctype html>\n<pre>\n{''.join(lines)}</pre>\n".encode()
