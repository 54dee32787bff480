"""Ten troubleshooting tasks in Chromium, on planted faults, with the console of an installed wheel.

`make screenshots` also saves a picture of each view.
"""

import json
import os
import sys
from collections.abc import Iterator

import pytest
from playwright.sync_api import BrowserContext, Locator, Page, expect

from tests.support import shop
from tests.support.browser import accessibility_violations, checked_tab, chromium, press, signed_in
from tests.support.console_client import Console, running_console
from tests.support.local_cluster import LocalCluster, run, running
from tests.support.own_network import own_network
from tests.support.paths import ROOT
from tests.support.planted_faults import FAULTS, deploy_storefront, planted
from tests.support.waiting import until

PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet")
VIEWS = {
    "health": ("#/health", ".finding pre"),
    "map": ("#/map", ".edges path"),
    "resources": ("#/list/pods", "tbody a"),
    "deployment": ("#/object/deployments.apps/shop/storefront", ".chart"),
    "ingress": ("#/object/ingresses.networking.k8s.io/shop/storefront", ".url"),
    "node": ("#/object/nodes/-/node-1", ".chart"),
    "logs": ("#/object/deployments.apps/shop/storefront?tab=logs", ".log span"),
    "yaml": ("#/object/services/shop/catalog?tab=yaml", ".finding"),
}
"""Each view's URL, and an element that it has once it is loaded."""
COLOUR_RULES = ["color-contrast", "link-in-text-block"]
APPEARANCES = {
    "light": ("light", 1280, {}),
    "dark": ("dark", 1280, {"runOnly": COLOUR_RULES}),
    "narrow": ("light", 375, {"rules": {rule: {"enabled": False} for rule in COLOUR_RULES}}),
}
"""Colour scheme, width, and the options that limit axe to what differs from "light"."""

pytestmark = [pytest.mark.needs("root", "ip", "kubectl", "chromium"), pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def broken(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with own_network():
        run("ip", "link", "set", "lo", "up")
        directory = tmp_path_factory.mktemp("tasks")
        with running(LocalCluster(directory, nodes=2)) as cluster:
            deploy_storefront(cluster)
            with planted(cluster):
                yield cluster


@pytest.fixture(scope="module")
def console(broken: LocalCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Console]:
    wheel_dir = tmp_path_factory.mktemp("wheel")
    run(*PIP, "wheel", "--no-deps", "--no-build-isolation", f"--wheel-dir={wheel_dir}", ROOT)
    run(
        *PIP,
        "install",
        "--no-compile",
        "--no-deps",
        f"--target={wheel_dir}/site",
        *wheel_dir.glob("*.whl"),
    )
    installed = ("env", f"PYTHONPATH={wheel_dir}/site", wheel_dir / "site/bin/pybernetes")
    with running_console(f"--kubeconfig={broken.kubeconfig}", program=installed) as console:
        yield console


@pytest.fixture(scope="module")
def profile(console: Console) -> Iterator[BrowserContext]:
    with chromium() as browser, signed_in(browser, console) as profile:
        yield profile


@pytest.fixture
def tab(profile: BrowserContext, console: Console) -> Iterator[Page]:
    with checked_tab(profile, console.origin) as tab:
        yield tab


@pytest.fixture
def page(tab: Page) -> Page:
    tab.goto("/")
    return tab


def finding(page: Page, fault: str) -> Locator:
    """The finding that names the object with a planted fault."""
    kind, name = FAULTS[fault][:2]
    return page.get_by_role("article").filter(has=link(page, f"{kind} {name}"))


def link(within: Page | Locator, name: str) -> Locator:
    return within.get_by_role("link", name=name, exact=True)


def edit(page: Page, old: str, new: str) -> None:
    press(page, "Edit YAML")
    editor = page.get_by_role("textbox", name="YAML")
    head, match, tail = editor.input_value().rpartition(old)  # after the last-applied annotation
    assert match
    editor.fill(head + new + tail)
    press(page, "Preview changes")
    expect(page.locator("del", has_text=old.splitlines()[-1].strip()).first).to_be_visible()
    press(page, "Apply")
    expect(page.get_by_role("dialog")).to_have_count(0)


def expect_fixed(page: Page, fault: str) -> None:
    link(page, "Health").click()
    expect(finding(page, "crash-loop")).to_be_visible()
    expect(finding(page, fault)).to_have_count(0)


def test_the_health_view_has_one_finding_for_each_fault(page: Page) -> None:
    for fault in FAULTS:
        expect(finding(page, fault)).to_have_count(1)
    expect(page.get_by_text(f"{len(FAULTS)} problems in the cluster")).to_be_visible()


@pytest.mark.needs("axe")
@pytest.mark.parametrize("view", VIEWS)
def test_a_view_is_accessible_and_fits_the_screen(tab: Page, view: str) -> None:
    url, loaded = VIEWS[view]
    tab.goto(url)
    for look, (scheme, width, axe_options) in APPEARANCES.items():
        tab.set_viewport_size({"width": width, "height": 800})
        tab.emulate_media(color_scheme=scheme, reduced_motion="reduce")
        tab.evaluate("new Promise(done => requestAnimationFrame(() => setTimeout(done)))")
        expect(tab.locator(loaded).first).to_be_attached()
        if directory := os.environ.get("SCREENSHOTS"):
            tab.screenshot(path=f"{directory}/{view}-{look}.png", full_page=True)
        assert accessibility_violations(tab, **axe_options) == [], look
        assert tab.evaluate("document.documentElement.scrollWidth") <= width, look


def test_the_logs_of_replicas_are_merged_in_time_order(tab: Page) -> None:
    tab.goto(VIEWS["logs"][0])
    lines = tab.get_by_role("log").locator("span")
    until(lambda: len({each.split()[1] for each in lines.all_text_contents()}), 2)
    times = [each.split()[0] for each in lines.all_text_contents()]
    assert times == sorted(times)


def test_user_can_diagnose_a_crashing_pod(page: Page) -> None:
    crash = finding(page, "crash-loop")
    expect(crash).to_contain_text(shop.CRASH_LOG[1])
    crash.get_by_role("link", name="Pod checkout-").click()
    expect(page.get_by_role("group", name="Events")).to_contain_text("Back-off")
    expect(page.locator(".containers")).to_contain_text("exit code 1")
    if directory := os.environ.get("SCREENSHOTS"):
        page.screenshot(path=f"{directory}/pod.png")
    link(page, "Logs").click()
    expect(page.get_by_role("log")).to_contain_text(shop.CRASH_LOG[0])
    page.get_by_label("Filter lines").fill("fatal")
    expect(page.get_by_role("log").locator("span:visible").first).to_contain_text(shop.CRASH_LOG[1])


def test_raise_the_memory_limit_of_an_oom_killed_container(page: Page) -> None:
    expect(finding(page, "oom-kill")).to_contain_text("32Mi")
    link(page, "Deployment recommender").click()
    edit(page, "memory: 32Mi", "memory: 256Mi")
    expect_fixed(page, "oom-kill")


def test_roll_back_a_release_whose_image_cannot_be_pulled(page: Page, broken: LocalCluster) -> None:
    search_deployment = broken.kubectl_json("-n", "shop", "get", "deployment", "search")
    image = search_deployment["spec"]["template"]["spec"]["containers"][0]["image"]
    container = {"name": "storefront", "image": image, "imagePullPolicy": "Always", "command": None}
    patch = json.dumps({"spec": {"template": {"spec": {"containers": [container]}}}})
    broken.kubectl("-n", "shop", "patch", "deployment", "storefront", f"--patch={patch}")
    release = page.get_by_role("article").filter(has=link(page, "Deployment storefront"))
    expect(release).to_contain_text(image)
    link(release, "Deployment storefront").click()
    press(page, "Roll back")
    expect(page.get_by_role("radio", name="shop/storefront:1.5.0")).to_be_checked()
    press(page.get_by_role("dialog"), "Roll back")
    expect(page.get_by_role("article")).to_have_count(0)
    link(page, "YAML").click()
    expect(page.locator("pre")).to_contain_text("image: shop/storefront:1.5.0")


def test_find_a_failing_probe_on_the_map(page: Page) -> None:
    link(page, "Map").click()
    page.get_by_label("Search the map").fill("inventory")
    expect(link(page, "checkout")).to_have_count(0)
    page.locator(".lanes").get_by_title("inventory-").click()
    expect(page.get_by_role("article")).to_contain_text("503")


def test_lower_the_request_of_an_unschedulable_pod(page: Page) -> None:
    expect(finding(page, "unschedulable")).to_contain_text("Insufficient cpu")
    link(page, "Deployment forecast").click()
    edit(page, "cpu: '512'", "cpu: 10m")
    expect_fixed(page, "unschedulable")


def test_create_a_missing_secret_and_check_its_value(page: Page, broken: LocalCluster) -> None:
    expect(finding(page, "missing-secret")).to_contain_text("payment-gateway")
    create = ("create", "secret", "generic", "payment-gateway", "--save-config")
    broken.kubectl("-n", "shop", *create, "--from-literal=api-key=hunter2")
    received: list[str] = []
    page.on("websocket", lambda ws: ws.on("framereceived", received.append))
    page.goto("#/object/deployments.apps/shop/payments")
    page.reload()
    page.get_by_role("link", name="Pod payments-").first.click()
    link(page, "Secret payment-gateway").first.click()
    expect(page.get_by_role("button", name="Show values")).to_be_visible()
    assert received
    assert [each for each in received if "hunter2" in each or "aHVudGVyMg" in each] == []
    press(page, "Show values")
    expect(page.get_by_text("hunter2")).to_be_visible()
    press(page, "Hide values")
    expect(page.get_by_text("hunter2")).to_have_count(0)


def test_user_can_find_and_raise_a_resource_quota(page: Page, broken: LocalCluster) -> None:
    page.get_by_label("Namespace").select_option(shop.ANALYTICS)
    expect(page.get_by_role("article")).to_have_count(1)
    expect(page.get_by_role("article")).to_contain_text("team-budget")
    link(page, "Resources").click()
    page.get_by_label("Kind", exact=True).select_option(label="ResourceQuota")
    link(page, "team-budget").click()
    edit(page, "requests.memory: 1Gi", "requests.memory: 4Gi")
    quota = broken.kubectl_json("-n", shop.ANALYTICS, "get", "quota", "team-budget")
    assert quota["spec"]["hard"] == {"requests.memory": "4Gi"}


def test_correct_a_selector_and_a_target_port(page: Page) -> None:
    expect(finding(page, "selector")).to_contain_text("app=catalogue")
    link(page, "Service catalog").click()
    edit(page, "app: catalogue", "app: catalog")
    expect_fixed(page, "selector")
    expect(finding(page, "target-port")).to_contain_text("9090")
    link(page, "Service reviews").click()
    edit(page, "targetPort: 9090", "targetPort: 8080")
    expect_fixed(page, "target-port")


def test_delete_the_network_policy_that_blocks_a_service(page: Page, broken: LocalCluster) -> None:
    link(finding(page, "network-policy"), "NetworkPolicy sessions-ingress").click()
    press(page, "Delete")
    page.keyboard.press("Enter")  # the focus is on Cancel
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert len(broken.kubectl_json("-n", "shop", "get", "networkpolicies")["items"]) == 1
    press(page, "Delete")
    press(page.get_by_role("dialog"), "Delete")
    expect(page.get_by_text("This NetworkPolicy does not exist.")).to_be_visible()
    expect_fixed(page, "network-policy")


def test_remove_a_stuck_finalizer(page: Page) -> None:
    expect(finding(page, "finalizer")).to_contain_text("example.com/deregister")
    link(page, "Deployment legacy-cart").click()
    edit(page, "  finalizers:\n  - example.com/deregister\n", "")
    expect(page.get_by_text("This Deployment does not exist.")).to_be_visible()
