import itertools

from pybernetes.console.core.params import Hello
from pybernetes.console.core.sessions import LOGIN_LIFETIME_S, LOGINS_MAX, SESSIONS_MAX, Sessions


def new_sessions() -> Sessions:
    return Sessions(map(str, itertools.count()).__next__)


def test_a_login_code_works_once_and_expires() -> None:
    sessions = new_sessions()
    used, late = (Hello(login=sessions.new_login(0)) for _ in range(2))
    session = sessions.admit(used, LOGIN_LIFETIME_S - 1)
    assert session is not None
    assert [sessions.admit(each, LOGIN_LIFETIME_S) for each in (used, late, Hello())] == [None] * 3
    assert sessions.admit(Hello(session=session), 10 * LOGIN_LIFETIME_S) == session


def test_the_oldest_code_and_the_least_recently_used_session_are_revoked() -> None:
    sessions = new_sessions()
    codes = [sessions.new_login(0) for _ in range(LOGINS_MAX + 1)]
    assert sessions.admit(Hello(login=codes[0]), 0) is None
    used, unused = (Hello(session=sessions.admit(Hello(login=code), 0)) for code in codes[1:3])
    for _ in range(SESSIONS_MAX):
        assert sessions.admit(used, 0) == used.session
        assert sessions.admit(Hello(login=sessions.new_login(0)), 0)
    assert sessions.admit(unused, 0) is None
