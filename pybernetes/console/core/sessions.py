"""The web console's one-time login codes, and the sessions that they start.

A code is part of the link that the command prints. Codes and sessions are kept only in memory.
"""

import hmac
from collections import deque
from collections.abc import Callable, Iterable

from .params import Hello

LOGIN_LIFETIME_S = 300
LOGINS_MAX = 16
"""The most unused codes; beyond it, the oldest is revoked."""
SESSIONS_MAX = 64
"""The most sessions; beyond it, the least recently used is revoked."""


class Sessions:
    """Authenticates the console's clients."""

    def __init__(self, new_token: Callable[[], str]) -> None:
        self._new_token = new_token
        self._expiry_s: dict[str, float] = {}
        """When each unused login code expires, by code; the oldest comes first."""
        self._sessions: deque[str] = deque(maxlen=SESSIONS_MAX)

    def new_login(self, now_s: float) -> str:
        """Return a code that starts one session."""
        if len(self._expiry_s) >= LOGINS_MAX:
            del self._expiry_s[next(iter(self._expiry_s))]
        code = self._new_token()
        self._expiry_s[code] = now_s + LOGIN_LIFETIME_S
        return code

    def admit(self, hello: Hello, now_s: float) -> str | None:
        """Return the client's session token; None if the client is refused."""
        if session := _find(hello.session, self._sessions):
            self._sessions.remove(session)  # it is appended again as the most recently used
        elif code := _find(hello.login, self._expiry_s):
            expiry_s = self._expiry_s.pop(code)
            if now_s >= expiry_s:
                return None
            session = self._new_token()
        else:
            return None
        self._sessions.append(session)
        return session


def _find(token: str, valid_tokens: Iterable[str]) -> str | None:
    """Look up a token with constant-time comparison, to prevent timing attacks."""
    matches = [
        valid for valid in valid_tokens if hmac.compare_digest(valid.encode(), token.encode())
    ]
    return matches[0] if matches else None
