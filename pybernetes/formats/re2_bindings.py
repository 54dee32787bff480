"""RE2 through either of the two packages that install a module named `re2`.

We depend on pyre2. If the user's environment also has google-re2, its package hides pyre2's module.
"""

from typing import Any, Final

PROGRAM_BYTES_MAX: Final = 8 << 20
"""RE2's default limit."""


class Re2Error(ValueError):
    """A pattern that RE2 rejects, with its message."""


def compile(pattern: str, bytes_max: int = PROGRAM_BYTES_MAX) -> Any:
    """Return a pattern that is compiled within this much memory. Raises Re2Error."""
    import re2  # few processes need it

    try:
        if hasattr(re2, "Options"):
            return _compile_with_google_re2(re2, pattern, bytes_max)
        re2.set_fallback_notification(re2.FALLBACK_EXCEPTION)
        return re2.compile(pattern, re2.ASCII, max_mem=bytes_max)
    except (re2.error, OverflowError) as error:
        reason = error.args[0]
        if isinstance(reason, bytes):
            reason = reason.decode(errors="replace")
        raise Re2Error(reason) from None
    finally:
        re2.purge()  # both caches keep patterns of any size, and pyre2's ignores max_mem


def _compile_with_google_re2(re2: Any, pattern: str, bytes_max: int) -> Any:
    options = re2.Options()
    options.max_mem = bytes_max
    options.log_errors = False
    return re2.compile(pattern, options)
