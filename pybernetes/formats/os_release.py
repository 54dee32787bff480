"""The name of the host's distribution. Source: os-release(5).

`platform.freedesktop_os_release` fails if any line, even a comment, is not UTF-8.
"""

import re


def pretty_name(text: str) -> str:
    """Return the value of the last PRETTY_NAME, without its quotes and escapes; "" if none."""
    name = ""
    for line in text.split("\n"):
        if match := re.fullmatch(r"""PRETTY_NAME=(["']?)(.*)\1""", line.strip()):
            name = re.sub(r"""\\([\\$"'`])""", r"\1", match[2])
    return name
