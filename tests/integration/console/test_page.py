"""The console's page in Chromium, on simulated nodes: sign-in, keyboard, live views and actions."""

import json
import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from playwright.sync_api import Browser, BrowserContext, Locator, Page, expect

from tests.support.browser import accessibility_violations, checked_tab, chromium, press, signed_in
from tests.support.console_client import Console, running_console
from tests.support.local_cluster import LocalCluster, run, running
from tests.support.own_network import own_network

NODES = 40
MARKUP = "<img src=x onerror=alert(1)><b>bold</b>"
WIDGETS = f"""
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {{name: widgets.example.com}}
spec:
  group: example.com
  names: {{kind: Widget, plural: widgets}}
  scope: Namespaced
  versions:
  - name: v1
    served: true
    storage: true
    schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}
    additionalPrinterColumns: [{{name: Color, type: string, jsonPath: .color}}]
---
apiVersion: v1
kind: Pod
metadata:
  name: marked-up
  annotations: {{note: "{MARKUP}", simulated.pybernetes.io/logs: "{MARKUP}"}}
spec: {{containers: [{{name: main, image: any}}]}}
"""

pytestmark = pytest.mark.needs("root", "ip", "kubectl", "chromium")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with own_network():
        run("ip", "link", "set", "lo", "up")
        directory = tmp_path_factory.mktemp("page")
        with running(LocalCluster(directory, nodes=0, simulated_nodes=NODES)) as cluster:
            cluster.kubectl("create", "deployment", "web", "--image=web:1", "--replicas=3")
            cluster.kubectl("create", "-f", "-", stdin=WIDGETS)
            cluster.kubectl("rollout", "status", "deployment/web")
            yield cluster


@pytest.fixture(scope="module")
def browser(cluster: LocalCluster) -> Iterator[Browser]:
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def profile(browser: Browser, console: Console) -> Iterator[BrowserContext]:
    with signed_in(browser, console) as profile:
        yield profile


@pytest.fixture
def page(profile: BrowserContext, console: Console) -> Iterator[Page]:
    with checked_tab(profile, console.origin) as page:
        yield page


def screenshot(page: Page, name: str) -> None:
    if directory := os.environ.get("SCREENSHOTS"):
        page.screenshot(path=f"{directory}/{name}.png")


def test_a_used_login_link_does_not_sign_in_another_browser(
    browser: Browser, console: Console, page: Page
) -> None:
    with browser.new_page() as other_page:
        other_page.goto(console.link)
        expect(other_page.get_by_role("heading", name="Sign in with a login link")).to_be_visible()
        screenshot(other_page, "sign-in")
    page.goto(console.link)
    expect(page.get_by_text("No findings for the cluster.")).to_be_visible()
    assert page.url == f"{console.origin}/#/health"
    screenshot(page, "healthy")


def test_a_page_from_kubectl_proxy_cannot_use_the_session(
    cluster: LocalCluster, console: Console, profile: BrowserContext
) -> None:
    assert profile.cookies() == []
    with cluster.watch("proxy", "--port=0") as proxy, profile.new_page() as other:
        address = proxy.read_until(lambda line: "serve on" in line)[-1].split()[-1]
        other.goto(f"http://{address}/healthz")
        assert other.evaluate("localStorage.length") == 0
        can_connect_script = """url => new Promise(resolve => Object.assign(new WebSocket(url), {
            onopen: () => resolve(true), onerror: () => resolve(false)}))"""
        assert (
            other.evaluate(can_connect_script, f"{console.origin.replace('http', 'ws')}/ws")
            is False
        )
    path = "/api/v1/namespaces/default/pods/marked-up/proxy/"
    assert profile.request.get(path).status == 404


def test_deployment_can_be_found_and_scaled_by_keyboard(page: Page, cluster: LocalCluster) -> None:
    def tab_to(target: Locator) -> None:
        expect(target).to_be_visible()
        while not target.evaluate("it => it === document.activeElement"):
            page.keyboard.press("Tab")
        page.keyboard.press("Enter")

    page.goto("/")
    expect(page.get_by_role("heading", name="Health")).to_be_visible()
    page.keyboard.press("r")
    tab_to(page.get_by_role("link", name="Deployments"))
    expect(page.get_by_role("group", name="Deployment objects")).to_be_visible()
    page.keyboard.type("/web")
    page.keyboard.press("ArrowDown")
    page.keyboard.press("Enter")
    tab_to(page.get_by_role("button", name="Scale"))
    page.keyboard.type("4\n")
    expect(page.get_by_text("Scaled Deployment web to 4 replicas.")).to_be_visible()
    expect(page.get_by_role("button", name="Scale")).to_be_focused()
    assert cluster.kubectl_json("get", "deployment", "web")["spec"]["replicas"] == 4


def test_url_restores_the_search_and_sort_order(page: Page, profile: BrowserContext) -> None:
    page.goto("#/list/nodes")
    page.get_by_label("Search names").fill("simulated-3")
    expect(page.get_by_text(f"11 matching, {NODES} in total")).to_be_visible()
    press(page, "Name")
    expect(page.get_by_role("columnheader", name="Name")).to_have_attribute(
        "aria-sort", "ascending"
    )
    press(page, "Name")
    expected = [f"simulated-{number}" for number in (*range(39, 29, -1), 3)]
    expect(page.locator("tbody a")).to_have_text(expected)
    with profile.new_page() as other:
        other.goto(page.url)
        expect(other.locator("tbody a")).to_have_text(expected)


def test_markup_in_custom_resources_annotations_and_logs_is_escaped(
    page: Page, cluster: LocalCluster
) -> None:
    widget = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}}
    cluster.kubectl("create", "-f", "-", stdin=json.dumps(widget | {"color": MARKUP}))
    cluster.kubectl("create", "clusterrole", "<b>?#a", "--verb=get", "--resource=pods")
    page.goto("#/list")
    page.get_by_label("Kind", exact=True).select_option(label="Widget")
    expect(page.get_by_role("cell", name=MARKUP)).to_be_visible()
    page.get_by_label("Kind", exact=True).select_option(label="ClusterRole")
    page.get_by_role("link", name="<b>?#a").click()
    expect(page.get_by_role("button", name="Delete")).to_be_visible()
    expect(page.get_by_role("heading", level=1)).to_have_text("<b>?#a")
    page.goto("#/object/pods/default/marked-up")
    expect(page.get_by_text(MARKUP).first).to_be_visible()
    page.get_by_role("link", name="Logs").click()
    expect(page.get_by_role("log")).to_contain_text(MARKUP)
    expect(page.locator("main img, main b")).to_have_count(0)


def test_the_logs_of_all_replicas_are_shown_without_control_characters(
    page: Page, cluster: LocalCluster
) -> None:
    annotations = {"simulated.pybernetes.io/logs": "\x1b[31mred\x1b[0m \u202etext"}
    container = {"name": "main", "image": "any"}
    metadata = {"labels": {"app": "pair"}, "annotations": annotations}
    template = {"metadata": metadata, "spec": {"containers": [container]}}
    pair = {"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "pair"}}
    pair["spec"] = {"replicas": 2, "template": template}
    cluster.kubectl("create", "-f", "-", stdin=json.dumps(pair))
    page.goto("#/object/replicationcontrollers/default/pair?tab=logs")
    lines = page.get_by_role("log").locator("> span")
    expect(lines).to_have_text([re.compile(r"pair-\w+ red <U\+202E>text\s*$")] * 2)
    first, second = (each.split()[-3] for each in lines.all_text_contents())
    assert first != second
    page.get_by_label("Pod", exact=True).select_option(first)
    expect(lines).to_have_count(1)
    cluster.kubectl("delete", "replicationcontroller", "pair")


def styled(page: Page, selector: str) -> list[list[str]]:
    expect(page.locator(selector).first).to_be_visible()
    script = "all => all.map(it => [it.className, it.textContent.trim()])"
    return list(page.locator(selector).evaluate_all(script))


@pytest.mark.needs("axe")
def test_logs_keep_readable_colours_and_drop_other_escapes(
    page: Page, cluster: LocalCluster
) -> None:
    log = (
        f"\x1b[1;31m{MARKUP}\x1b[22m two\nlines\x1b[m \x1b[97;42m200\x1b[0m \x1b[90mdebug\x1b[39m\n"
        "\x1b[38;5;220;1mindexed \x1b[;38;2;0;0;40mrgb \x1b[38:2::0:99:99mcolons \x1b[95mbright"
        "\x1b[0;8;30m \x1b[2J\x1b(B\x1b]8;;file:///a\x1b\\link\x1b]8;;\x07\x08 end\x1b["
    )
    metadata = {"annotations": {"simulated.pybernetes.io/logs": log}}
    overrides = json.dumps({"metadata": metadata})
    cluster.kubectl("run", "colours", "--image=any", f"--overrides={overrides}")
    page.goto("#/object/pods/default/colours?tab=logs")
    expect(page.get_by_role("log")).to_contain_text(re.compile(r"bright link end\n$"))
    assert styled(page, ".log span span") == [
        ["red bold", MARKUP],
        ["red", "two"],
        ["red", "lines"],
        ["green", "200"],
        ["gray", "debug"],
        ["yellow bold", "indexed"],
        ["blue", "rgb"],
        ["cyan", "colons"],
        ["magenta", "bright"],
    ]
    for scheme in ("light", "dark"):
        page.emulate_media(color_scheme=scheme)
        screenshot(page, f"colours-{scheme}")
        assert accessibility_violations(page) == []
    page.get_by_label("Filter lines").fill("200 debug")
    expect(page.locator(".log span span:visible")).to_have_text(["lines", "200", "debug"])
    cluster.kubectl("delete", "pod", "colours")


def test_yaml_is_highlighted_and_its_text_is_unchanged(page: Page, cluster: LocalCluster) -> None:
    data = {"a": "b: 1\n\n- c\n", "d": "e: f", "g": MARKUP, "h": "1"}
    tree = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "text"}, "data": data}
    cluster.kubectl("create", "-f", "-", stdin=json.dumps(tree | {"immutable": True}))
    page.goto("#/object/configmaps/default/text?tab=yaml")
    assert styled(page, "pre span")[3:15] == [
        ["blue", "a"],
        ["green", "|"],
        ["green", "b: 1"],
        ["green", "- c"],
        ["blue", "d"],
        ["green", "'e: f'"],
        ["blue", "g"],
        ["green", MARKUP],
        ["blue", "h"],
        ["green", "'1'"],
        ["blue", "immutable"],
        ["magenta", "true"],
    ]
    shown = yaml.safe_load(page.locator("pre").inner_text())
    assert shown == cluster.kubectl_json("get", "configmap", "text")


def test_the_map_follows_a_rollout(page: Page, cluster: LocalCluster) -> None:
    cluster.kubectl("create", "deployment", "api", "--image=api:1", "--replicas=4")
    page.goto("#/map?search=api")
    expect(page.locator(".lanes .pod.ok")).to_have_count(4)
    slow = {"metadata": {"annotations": {"simulated.pybernetes.io/starts": "1h"}}}
    cluster.kubectl("patch", "deployment", "api", "-p", json.dumps({"spec": {"template": slow}}))
    expect(page.locator(".lanes .pod.outdated")).to_have_count(3)
    expect(page.locator(".lanes .pod:not(.outdated)")).to_have_count(2)
    expect(page.get_by_role("list", name="Legend")).to_contain_text("Warning")
    screenshot(page, "rollout")
    cluster.kubectl("delete", "deployment", "api")
    expect(page.get_by_text("No workloads or Services found.")).to_be_visible()


def test_a_node_from_the_heat_map_is_drained_and_uncordoned(
    page: Page, cluster: LocalCluster
) -> None:
    node = cluster.kubectl_json("get", "pods", "-l", "app=web")["items"][0]["spec"]["nodeName"]
    page.goto("#/map")
    page.get_by_role("application", name="Heat map").focus()
    for _ in range(int(node.rpartition("-")[2])):
        page.keyboard.press("ArrowRight")
    page.keyboard.press("Enter")
    press(page, "Drain")
    page.get_by_label("Also evict").check()
    screenshot(page, "drain")
    press(page.get_by_role("dialog"), "Drain")
    expect(page.get_by_text(f"Drained Node {node}.")).to_be_visible()
    on_node = ("get", "pods", f"--field-selector=spec.nodeName={node}")
    assert cluster.kubectl_json(*on_node)["items"] == []
    page.go_back()
    expect(page.get_by_text("Cordoned (1)")).to_be_visible()
    page.go_forward()
    press(page, "Uncordon")
    expect(page.get_by_role("button", name="Cordon", exact=True)).to_be_visible()


@pytest.mark.needs("axe")
def test_the_heat_map_and_the_dialogs_are_accessible(page: Page) -> None:
    page.goto("#/map")
    expect(page.get_by_role("heading", name=f"{NODES} nodes")).to_be_visible()
    assert accessibility_violations(page) == []
    page.goto("#/object/deployments.apps/default/web")
    press(page, "Restart")
    press(page.get_by_role("dialog"), "Restart")
    expect(page.get_by_role("link", name="ReplicaSet web-")).to_have_count(2)
    for action in ("Scale", "Roll back", "Delete"):
        press(page, action)
        expect(page.get_by_role("dialog")).to_be_visible()
        screenshot(page, action.lower().replace(" ", "-"))
        assert accessibility_violations(page) == []
        page.keyboard.press("Escape")
    press(page, "Edit YAML")
    editor = page.get_by_role("textbox", name="YAML")
    editor.fill(editor.input_value().replace("image: web:1", "image: web:2"))
    press(page, "Preview changes")
    expect(page.locator("ins", has_text="image: web:2")).to_be_visible()
    screenshot(page, "edit")
    assert accessibility_violations(page) == []


def test_a_refused_edit_keeps_the_text_and_changes_nothing(
    page: Page, cluster: LocalCluster
) -> None:
    page.goto("#/object/deployments.apps/default/web")
    press(page, "Edit YAML")
    editor = page.get_by_role("textbox", name="YAML")
    edited = re.sub(r"replicas: \d+", "replicas: -1", editor.input_value())
    editor.fill(edited)
    press(page, "Preview changes")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("spec.replicas")
    for _ in range(3):
        page.keyboard.press("Escape")
    expect(editor).to_be_visible()
    expect(editor).to_have_value(edited)
    press(page, "Cancel")
    assert cluster.kubectl_json("get", "deployment", "web")["spec"]["replicas"] > 0


def test_the_page_reports_a_frozen_api_server_and_recovers(
    page: Page, cluster: LocalCluster
) -> None:
    page.goto("#/list/configmaps?namespace=default")
    expect(page.get_by_role("link", name="kube-root-ca.crt")).to_be_visible()
    pid = cluster.kill("apiserver", signal.SIGSTOP)
    try:
        expect(page.get_by_role("banner")).to_contain_text("The API server does not respond")
        screenshot(page, "disconnected")
    finally:
        os.kill(pid, signal.SIGKILL)
    expect(page.get_by_role("banner")).not_to_contain_text("Reconnecting")
    cluster.kubectl("create", "configmap", "afterwards")
    expect(page.get_by_role("link", name="afterwards")).to_be_visible()


def test_tab_recovers_after_a_console_restart_when_another_tab_signs_in(
    browser: Browser, cluster: LocalCluster
) -> None:
    data_dir_flag = f"--data-dir={cluster.data_dir}"
    with browser.new_context() as profile:
        page = profile.new_page()
        with running_console(data_dir_flag) as first:
            page.goto(first.link)
            expect(page.get_by_role("heading", name="Health")).to_be_visible()
        expect(page.get_by_role("banner")).to_contain_text(
            "connection to pybernetes console is lost"
        )
        page.get_by_role("link", name="Map").click()
        expect(page.get_by_role("heading", name="This page could not be loaded")).to_be_visible()
        with running_console(data_dir_flag, f"--port={first.origin.rpartition(':')[2]}") as second:
            expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
            profile.new_page().goto(second.link)
            expect(page.get_by_role("heading", name=f"{NODES} nodes")).to_be_visible()


def test_a_namespace_viewer_sees_only_that_namespace_and_no_actions(
    browser: Browser, cluster: LocalCluster, tmp_path: Path
) -> None:
    account = "--serviceaccount=default:default"
    cluster.kubectl("create", "rolebinding", "reader", "--clusterrole=view", account)
    kubeconfig = cluster.kubectl_json("config", "view", "--raw", "--flatten")
    kubeconfig["users"][0]["user"] = {"token": cluster.kubectl("create", "token", "default")}
    (tmp_path / "kubeconfig").write_text(json.dumps(kubeconfig))
    with (
        running_console(f"--kubeconfig={tmp_path}/kubeconfig") as console,
        signed_in(browser, console) as profile,
        checked_tab(profile, console.origin) as page,
    ):
        page.goto("/")
        expect(page.get_by_label("Namespace").locator("option")).to_have_text(["default"])
        expect(page.get_by_text(re.compile("may not list them: .*nodes"))).to_be_visible()
        page.goto("#/list/secrets?namespace=default")
        expect(page.get_by_role("main").get_by_role("alert")).to_contain_text("forbidden")
        page.goto("#/object/deployments.apps/default/web")
        expect(page.get_by_role("link", name="Pod web-").first).to_be_visible()
        expect(page.get_by_role("main").get_by_role("button")).to_have_count(0)
