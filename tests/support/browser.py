"""Headless Chromium on the console, driven with Playwright.

Chromium aborts requests when the host's interfaces change, and other tests change them all the
time. So run it, and its cluster, in `own_network()`.
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from playwright.sync_api import Browser, BrowserContext, Locator, Page, expect, sync_playwright

from .console_client import Console
from .requirements import AXE

WAIT_MS = 45_000
_FLAGS = ("--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")


@contextmanager
def chromium() -> Iterator[Browser]:
    """Run Chromium from the PATH. While it runs, this thread cannot call `asyncio.run`.

    Its headless shell is preferred: a tab costs less than half the CPU time there.
    """
    program = shutil.which("chromium-headless-shell") or shutil.which("chromium")
    expect.set_options(timeout=WAIT_MS)
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=program, args=_FLAGS) as browser,
    ):
        yield browser


@contextmanager
def signed_in(browser: Browser, console: Console) -> Iterator[BrowserContext]:
    """Yield a browser profile that has used the console's login link."""
    with browser.new_context(
        base_url=console.origin, viewport={"width": 1280, "height": 800}
    ) as profile:
        profile.set_default_timeout(WAIT_MS)
        with profile.new_page() as page:
            page.goto(console.link)
            expect(page.get_by_role("heading", name="Health")).to_be_visible()
        yield profile


@contextmanager
def checked_tab(profile: BrowserContext, origin: str) -> Iterator[Page]:
    """Yield a tab, asserting no script errors, CSP violations or external requests."""
    problems: list[str] = []
    urls: list[str] = []
    with profile.new_page() as page:
        page.on("pageerror", lambda error: problems.append(error.stack or error.message))
        page.on("console", lambda message: problems.append(message.text))
        page.on("request", lambda request: urls.append(request.url))
        yield page
    assert [each for each in problems if not each.startswith("WebSocket connection to")] == []
    assert [each for each in urls if not each.startswith(f"{origin}/")] == []


def press(within: Page | Locator, name: str) -> None:
    """Click the button with this name."""
    within.get_by_role("button", name=name, exact=True).click()


def accessibility_violations(page: Page, **axe_options: object) -> list[str]:
    """Return the violations of axe's rules on the page; without options, of its default rules."""
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE.read_text())
    options = {"resultTypes": ["violations"], "preload": False, **axe_options}
    violations = page.evaluate("options => axe.run(options).then(it => it.violations)", options)
    return [
        f"{rule['id']}: {node['html']}: {node['failureSummary']}"
        for rule in violations
        for node in rule["nodes"]
    ]
