"""Sends requests in a loop while faults are injected, and records every failure."""

import http.client
import threading
from collections import Counter
from urllib.parse import urlsplit

REQUEST_TIMEOUT_S = 10.0


class Traffic:
    """Requests one URL repeatedly from several threads, with a new connection each time.

    Use as a context manager; afterwards `responses` counts bodies and `failures` lists errors.
    """

    def __init__(
        self, url: str, *, threads: int = 2, pause_s: float = 0.04, host: str = ""
    ) -> None:
        parts = urlsplit(url)
        self._host = parts.hostname or ""
        self._port = parts.port or 80
        self._path = parts.path or "/"
        self._headers = {"Host": host} if host else {}
        self._pause_s = pause_s
        self._stopping = threading.Event()
        self._lock = threading.Lock()
        self._progress = threading.Condition(self._lock)
        self._threads = [threading.Thread(target=self._run) for _ in range(threads)]
        self.responses: Counter[str] = Counter()
        self.failures: list[str] = []

    def __enter__(self) -> Traffic:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def wait_for(self, more: int, timeout_s: float = 30.0) -> None:
        """Wait until `more` further requests have completed."""
        with self._lock:
            goal = self._completed() + more
            enough = self._progress.wait_for(lambda: self._completed() >= goal, timeout_s)
        assert enough, f"{self._completed()} requests ended in time, {goal} were wanted"

    def _completed(self) -> int:
        return self.responses.total() + len(self.failures)

    def _run(self) -> None:
        while not self._stopping.is_set():
            try:
                body = self._get()
            except (OSError, http.client.HTTPException) as error:
                with self._lock:
                    self.failures.append(repr(error))
                    self._progress.notify_all()
            else:
                with self._lock:
                    self.responses[body] += 1
                    self._progress.notify_all()
            self._stopping.wait(self._pause_s)

    def _get(self) -> str:
        connection = http.client.HTTPConnection(self._host, self._port, timeout=REQUEST_TIMEOUT_S)
        try:
            connection.request("GET", self._path, headers=self._headers)
            response = connection.getresponse()
            body = response.read().decode()
            if response.status != 200:
                raise http.client.HTTPException(f"{response.status}: {body}")
            return body
        finally:
            connection.close()
