"""Benchmark the console in Chromium: first view, idle CPU and latency in a large cluster.

Run: .venv/bin/python tests/benchmarks/bench_console.py [--nodes N] [--pods N]

The baseline is the equivalent kubectl command in the same run.
"""

import argparse
import asyncio
import json
import statistics
import tempfile
from collections.abc import Callable
from pathlib import Path

from bench_apiserver import cpu_s
from bench_cluster import duration_s
from playwright.sync_api import Browser, Page, expect
from scale_load import NAMESPACE, deployment, rolled_out

from pybernetes.api.apps_v1 import Deployment
from pybernetes.client.connect import connect
from tests.support import interpreter
from tests.support.browser import chromium, signed_in
from tests.support.console_client import running_console
from tests.support.local_cluster import LocalCluster, memory_mib, running

REPLICAS = 100
ROUNDS = 5
IDLE_S = 30.0
QUIET_S = 20.0
"""The wait for Chromium's garbage collection after a page has loaded."""
OBSERVERS = """
window.longest = 0;
new PerformanceObserver(list => {
  for (const task of list.getEntries()) window.longest = Math.max(window.longest, task.duration);
}).observe({type: "longtask"});
window.shown = new Promise(resolve => new MutationObserver((_, observer) => {
  if (!document.querySelector(".verdict")) return;
  observer.disconnect();
  requestAnimationFrame(() => resolve(performance.now()));
}).observe(document, {childList: true, subtree: true}));
"""
TRANSFERRED = "performance.getEntries().reduce((sum, it) => sum + (it.transferSize ?? 0), 0)"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=5_000)
    parser.add_argument("--pods", type=int, default=50_000)
    args = parser.parse_args()
    print(f"# {interpreter.machine()}")
    for nodes, pods in ((3, REPLICAS), (args.nodes, args.pods)):
        with (
            tempfile.TemporaryDirectory() as scratch,
            running(LocalCluster(Path(scratch) / "c", nodes=0, simulated_nodes=nodes)) as cluster,
        ):
            asyncio.run(deploy(cluster, pods // REPLICAS))
            print(f"\n{nodes:,} nodes, {pods:,} pods", flush=True)
            with chromium() as browser:
                first_view(browser, cluster, ROUNDS if pods == REPLICAS else 1)
                use(browser, cluster)


async def deploy(cluster: LocalCluster, count: int) -> None:
    async with connect(cluster.kubeconfig, timeout_s=120) as client:
        for number in range(count):
            await client.create(Deployment, deployment(f"app-{number}", REPLICAS), NAMESPACE)
            await rolled_out(client, f"app-{max(0, number - 10)}")
        for number in range(count):
            await rolled_out(client, f"app-{number}")


def first_view(browser: Browser, cluster: LocalCluster, rounds: int) -> None:
    """Measure the time from opening a new console with a cold cache to the health view."""
    seconds = []
    for _ in range(rounds):
        with (
            running_console(f"--data-dir={cluster.data_dir}") as console,
            browser.new_page() as page,
        ):
            frames: list[str] = []
            page.add_init_script(OBSERVERS)
            page.on("websocket", lambda ws, frames=frames: ws.on("framereceived", frames.append))
            page.goto(console.link)
            seconds.append(page.evaluate("window.shown") / 1e3)
            kilobytes = (page.evaluate(TRANSFERRED) + sum(map(len, frames))) / 1e3
    peer_s = duration_s(lambda: cluster.kubectl("get", "nodes,deployments,pods,services", "-A"))
    median_s = statistics.median(seconds)
    print(f"first view: {median_s:.2f} s, {kilobytes:.0f} KB; kubectl get: {peer_s:.2f} s")


def use(browser: Browser, cluster: LocalCluster) -> None:
    with (
        running_console(f"--data-dir={cluster.data_dir}") as console,
        signed_in(browser, console) as profile,
    ):
        page = profile.new_page()
        page.add_init_script(OBSERVERS)
        page.goto("/")
        page.locator(".verdict").wait_for(timeout=120_000)
        idle("health", page, console.process.pid)
        report("open the map", lambda: click(page, "Map", ".lanes .pod"))
        idle("map", page, console.process.pid)
        slow = {"metadata": {"annotations": {"simulated.pybernetes.io/starts": "5s"}}}
        patch = json.dumps({"spec": {"template": slow}})
        cluster.kubectl("patch", "deployment", "app-0", "--patch", patch)
        report("show a rollout", page.locator(".lanes .pod.busy").first.wait_for)
        report("open a Deployment", lambda: click(page, "app-0", ".related"))
        report("list pods, first rows", lambda: click(page, "Resources", "tbody a"))
        report("list pods, the rest", lambda: expect(page.get_by_text("loading")).to_have_count(0))
        report("search", lambda: search(page))
        report("the same with kubectl", lambda: cluster.kubectl("get", "pods", "-A"))
        print(f"longest task in the page: {page.evaluate('longest'):.0f} ms (0: under 50 ms)")
        print(f"memory of the console: {memory_mib(console.process.pid):.0f} MiB")


def click(page: Page, link: str, selector: str) -> None:
    page.get_by_role("link", name=link, exact=True).click()
    page.locator(selector).first.wait_for()


def search(page: Page) -> None:
    page.get_by_label("Search names").fill("no-such-pod")
    page.get_by_text("0 matching").wait_for()


def idle(view: str, page: Page, console_pid: int) -> None:
    """Print the idle CPU use of the console and of all browser processes."""
    browser = page.context.browser.new_browser_cdp_session()

    def used() -> tuple[float, float]:
        processes = browser.send("SystemInfo.getProcessInfo")["processInfo"]
        return cpu_s(console_pid), sum(each["cpuTime"] for each in processes)

    page.wait_for_timeout(QUIET_S * 1e3)
    before = used()
    page.wait_for_timeout(IDLE_S * 1e3)
    shares = [(now - then) / IDLE_S for now, then in zip(used(), before, strict=True)]
    print(f"idle on the {view} view: console {shares[0]:.2%} of a core, browser {shares[1]:.2%}")


def report(label: str, work: Callable[[], object]) -> None:
    print(f"{label}: {duration_s(work):.2f} s", flush=True)


if __name__ == "__main__":
    main()
