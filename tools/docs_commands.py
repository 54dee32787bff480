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
"""A command in a `console` block. Its prompt is `$ `, `# `, or a host's name and `# `."""

# Pygments' CSS classes.
OUTPUT_STYLE = "go"
PROMPT_STYLE = "gp"
COMMENT_STYLE = "c1"


def commands(block: str) -> str:
    """Return the text to copy. It has no comments, which an interactive zsh takes for arguments."""
    return "\n".join(match["command"] for match in COMMAND.finditer(block))


def span(style: str, text: str) -> str:
    return f'<span class="{style}">{html.escape(text)}</span>' if text else ""


def render(block: str, *_: object, **__: object) -> str:
    """Return a `console` block as highlighted HTML.

    Pygments' lexer for shell sessions knows neither prompts such as `one# ` nor here-documents.
    """
    code = ""
    end = 0
    for match in COMMAND.finditer(block):
        code += span(OUTPUT_STYLE, block[end : match.start()])
        code += span(PROMPT_STYLE, match["prompt"])
        code += highlight(match["command"], BashLexer(), HtmlFormatter(nowrap=True)).rstrip("\n")
        code += span(COMMENT_STYLE, match["comment"])
        end = match.end()
    code += span(OUTPUT_STYLE, block[end:])
    copied = html.escape(commands(block) or block)
    return f'<div class="highlight" data-copy="{copied}"><pre><code>{code}</code></pre></div>'


def on_config(config: dict) -> None:
    """Register `render` for `console` blocks. MkDocs calls this hook."""
    fence = {"name": "console", "class": "highlight", "format": render}
    config["mdx_configs"]["pymdownx.superfences"] = {"custom_fences": [fence]}
