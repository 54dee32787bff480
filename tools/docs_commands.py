"""A MkDocs hook that renders `console` blocks, so that their copy buttons copy only commands."""

import html
import re

from pygments import highlight
from pygments.formatters import HtmlFormatter
from pygments.lexers import BashLexer

COMMAND = re.compile(
    r"""^(?P<prompt>(?:\$|[a-z]*\#)\ )
    (?P<command>(?:.*\\\n)*  # lines that are continued
        (?: .*(?<!<)<<-?\ ?['"]?(?P<end>\w+).*\n (?:.*\n)*? \t*(?P=end)  # a here-document
          | .*? ))
    (?P<comment>\ {2,}\#\ .*)?$""",
    re.MULTILINE | re.VERBOSE,
)


def commands(block: str) -> str:
    """Return the text to copy. It has no comments, which an interactive zsh takes for arguments."""
    return "\n".join(each["command"] for each in COMMAND.finditer(block))


def span(style: str, text: str) -> str:
    return f'<span class="{style}">{html.escape(text)}</span>' if text else ""


def render(block: str, *_: object, **__: object) -> str:
    """Return HTML with Pygments' classes; its own lexer knows no `one# ` and no here-documents."""
    code = ""
    end = 0
    for each in COMMAND.finditer(block):
        code += span("go", block[end : each.start()]) + span("gp", each["prompt"])
        code += highlight(each["command"], BashLexer(), HtmlFormatter(nowrap=True)).rstrip("\n")
        code += span("c1", each["comment"])
        end = each.end()
    code += span("go", block[end:])
    copied = html.escape(commands(block) or block)
    return f'<div class="highlight" data-copy="{copied}"><pre><code>{code}</code></pre></div>'


def on_config(config: dict) -> None:
    fence = {"name": "console", "class": "highlight", "format": render}
    config["mdx_configs"]["pymdownx.superfences"] = {"custom_fences": [fence]}
