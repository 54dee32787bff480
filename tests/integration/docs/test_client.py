"""Each example in docs/client.md runs against a live server."""

import ast
import asyncio
import base64
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from pybernetes.client import KubeconfigError, connect
from pybernetes.client.kubeconfig import load
from tests.support.apiserver_process import ADMIN, ApiServerProcess, running_apiserver
from tests.support.paths import ROOT

DOCUMENT = ROOT / "docs" / "client.md"
EXAMPLES = re.findall(r"```python\n(.*?)```\n", DOCUMENT.read_text(), re.DOTALL)


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("api"), "pybernetes") as server:
        yield server


@pytest.fixture(scope="module")
def kubeconfig(api: ApiServerProcess) -> Path:
    return Path(api.environment(ADMIN)["KUBECONFIG"])


@pytest.mark.parametrize("example", EXAMPLES, ids=[str(n) for n in range(len(EXAMPLES))])
async def test_example_runs_successfully(example: str, kubeconfig: Path) -> None:
    code = compile(example, str(DOCUMENT), "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    async with asyncio.timeout(20):
        coroutine = eval(code, {"kubeconfig": kubeconfig})
        await coroutine


def test_invalid_kubeconfig_error_names_the_field(tmp_path: Path) -> None:
    path = tmp_path / "config"
    with pytest.raises(KubeconfigError, match="No such file"):
        load(tmp_path, path)
    path.write_text("current-context: here\ncontexts: []\n")
    with pytest.raises(KubeconfigError, match='contexts: Not found: "here"'):
        load(tmp_path, path)
    tree = {
        "current-context": "here",
        "contexts": [{"name": "here", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": "https://[::1]:6443"}}],
        "users": [{"name": "u", "user": {"client-certificate-data": "%"}}],
    }
    path.write_text(yaml.safe_dump(tree))
    with pytest.raises(KubeconfigError, match="certificate-authority: Required value"):
        load(tmp_path, path)


async def test_kubeconfig_may_embed_certificates(api: ApiServerProcess, tmp_path: Path) -> None:
    files = api.certificates[ADMIN]

    def inline(path: Path) -> str:
        return base64.b64encode(path.read_bytes()).decode()

    tree = {
        "current-context": "here",
        "contexts": [{"name": "here", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [
            {
                "name": "c",
                "cluster": {
                    "server": f"https://127.0.0.1:{api.port}",
                    "certificate-authority-data": inline(files.ca),
                },
            }
        ],
        "users": [
            {
                "name": "u",
                "user": {
                    "client-certificate-data": inline(files.cert),
                    "client-key-data": inline(files.key),
                },
            }
        ],
    }
    path = tmp_path / "config"
    path.write_text(yaml.safe_dump(tree))
    async with connect(path) as client:
        assert "pods" in {resource.plural for resource, _ in await client.discover()}
