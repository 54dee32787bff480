"""The README's first commands, for a user without sudo on a host with ufw and Docker."""

import json

from ..integration.document_steps import steps
from .image import ROOT

*START, FETCH, STOP = (it.command for it in steps((ROOT / "README.md").read_text(), "quick start"))
# The VM has no registry, so an image of the same name is loaded from Docker.
STAND_IN = """
mkdir -p image/www; cp /bin/busybox image; echo hello >image/www/index.html
tar -C image -c . |
    docker import -c 'ENTRYPOINT ["/busybox", "httpd", "-f", "-h", "/www"]' - traefik/whoami
"""


def test_an_image_serves_a_page(vm):
    vm.root("ufw --force enable; systemctl enable --now docker; usermod -aG docker dev")
    vm.user(STAND_IN)
    before = json.loads(vm.user("pybernetes doctor --json"))["checks"]
    assert [each for each in before if each["status"] != "ok"] == []
    vm.user("\n".join([START[0], "pybernetes load traefik/whoami", *START[1:]]))
    assert vm.user(f"eventually {FETCH} --silent --fail") == "hello"
    after = json.loads(vm.user("pybernetes doctor --json"))["checks"]
    assert [each for each in after if each["status"] != "ok"] == []
    assert after[-1]["name"] == "api"
    vm.user(STOP)
