"""The README's first commands, directly and in Docker: no sudo, with ufw. Tests run in order."""

import json

from tests.support.document_steps import steps
from tests.support.paths import ROOT

UP, *DEPLOY, FETCH, DOWN = (
    each.command for each in steps((ROOT / "README.md").read_text(), "quick start")
)
# The VM has no registry, so an image of the same name is loaded from Docker.
STAND_IN = """
mkdir -p image/www; cp /bin/busybox image; echo hello >image/www/index.html
tar -C image -c . |
    docker import -c 'ENTRYPOINT ["/busybox", "httpd", "-f", "-h", "/www"]' - traefik/whoami:v1.10
"""
IMPORT_BASE_IMAGE = """
docker import -c 'ENV PATH=/opt/python/bin:/usr/local/bin:/usr/sbin:/usr/bin' \\
    /opt/images/python.tar python:3.14-slim
"""
"""As in the official image, the programs that pip installs are on the PATH."""
HOG = """{"spec": {"containers": [{"name": "hog", "image": "traefik/whoami:v1.10",
"command": ["/busybox", "dd", "if=/dev/zero", "of=/dev/null", "bs=200M", "count=1"],
"resources": {"limits": {"memory": "32Mi"}}}]}}"""
FETCH_INGRESS = """
url=$(eventually sh -c "pybernetes status --json | jq -er '.urls[][0]'")
eventually curl -fsS -H 'Host: web.localhost' "$url"
"""


def passed_checks(vm):
    checks = json.loads(vm.user("pybernetes doctor --json"))["checks"]
    assert [each for each in checks if each["status"] != "ok"] == []
    return {each["name"] for each in checks}


def quick_start(vm, up):
    vm.user("\n".join([up, "pybernetes load traefik/whoami:v1.10", *DEPLOY]))
    assert vm.user(f"eventually {FETCH} --silent --fail") == "hello"
    assert passed_checks(vm) >= {"pod-to-pod", "service", "dns", "api"}


def test_missing_docker_group_error_suggests_a_fix(vm):
    vm.root("ufw --force enable; systemctl start docker")
    assert "usermod -aG docker" in vm.user("! pybernetes up --in-docker")


def test_pod_from_an_image_serves_http(vm):
    vm.root("usermod -aG docker dev")
    vm.user(STAND_IN)
    assert "pod" in passed_checks(vm)  # in a temporary cluster
    quick_start(vm, UP)
    vm.user(f"{DOWN} --purge")


def test_in_docker_pod_serves_http_only_on_loopback(vm):
    vm.user("pybernetes down --purge")
    vm.user(IMPORT_BASE_IMAGE)
    quick_start(vm, f"{UP} --in-docker")
    vm.user("kubectl create ingress web --rule 'web.localhost/*=web:80'")
    assert vm.user(FETCH_INGRESS) == "hello"
    assert vm.root("ss -Hltn | grep -v ' 127\\.\\|:22 ' || true") == ""


def test_a_memory_limit_is_enforced_in_docker(vm):
    vm.user(f"""
        kubectl run hog --image traefik/whoami:v1.10 --restart Never --overrides '{HOG}'
        kubectl wait pod/hog --timeout 240s \\
            --for 'jsonpath={{.status.containerStatuses[0].state.terminated.reason}}=OOMKilled'
    """)


def test_in_docker_data_survives_down_but_not_purge(vm):
    assert "refused" in vm.user(f"{DOWN}; ! kubectl get nodes")
    vm.user("pybernetes up")
    assert vm.user(FETCH_INGRESS) == "hello"
    vm.user("pybernetes down --purge; test ! -e ~/.pybernetes")
    list_leftovers = (
        "docker ps -aq; docker volume ls -q; docker images -a --format '{{.Repository}}'"
    )
    assert sorted(vm.user(list_leftovers).split()) == ["python", "traefik/whoami"]
