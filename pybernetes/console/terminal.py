"""How `pybernetes console` uses the terminal and the desktop: the Enter key, and the browser."""

import os
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path

BACKGROUND_RETRY_S = 1.0
INPUT_BYTES_MAX = 4096

_TEXT_BROWSERS = frozenset({"elinks", "links", "links2", "lynx", "w3m", "www-browser"})


def on_enter(pressed: Callable[[], object]) -> bool:
    """Call `pressed`, in a thread, for each line of input. Return False without a terminal."""
    if not os.isatty(0):
        return False
    signal.signal(signal.SIGTTIN, signal.SIG_IGN)  # or reading would stop a background job

    def read() -> None:
        while True:
            try:
                if not os.read(0, INPUT_BYTES_MAX):
                    return
            except OSError:  # a background job cannot read; it may be in the foreground later
                time.sleep(BACKGROUND_RETRY_S)
            else:
                pressed()

    threading.Thread(target=read, name="terminal", daemon=True).start()
    return True


def browser(environment: Mapping[str, str]) -> str | None:
    """Return the program that opens a link; None if it would run in the terminal or as root."""
    if environment.get("SUDO_UID") and os.geteuid() == 0:
        return None
    candidates = environment.get("BROWSER", "").split(os.pathsep)
    if any(Path(candidate).name in _TEXT_BROWSERS for candidate in candidates):
        return None
    if environment.get("DISPLAY") or environment.get("WAYLAND_DISPLAY"):
        candidates.append("xdg-open")
    executables = (
        shutil.which(candidate, path=environment.get("PATH"))
        for candidate in candidates
        if candidate
    )
    return next(filter(None, executables), None)


def open_link(program: str, link: str) -> None:
    """Start a browser that outlives this process. Raises OSError."""
    devnull = subprocess.DEVNULL
    process = subprocess.Popen(
        [program, link], stdin=devnull, stdout=devnull, stderr=devnull, start_new_session=True
    )
    threading.Thread(target=process.wait, name="browser", daemon=True).start()
