"""Generated interruptions, which check invariant I13 (docs/test-suite.md#interruptions).

- `cases` draws what a seed does, and `play` does it.
- `sandbox` gives each case a host of its own, and `leaks` finds what is left on that host.
- `shell` runs the user's commands, and `api` creates pods.
"""
