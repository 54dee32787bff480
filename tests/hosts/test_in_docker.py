"""`pybernetes up --in-docker` from a wheel, as a user without sudo, with ufw enabled."""

HOG = """{"spec": {"containers": [{"name": "hog", "image": "busybox", "imagePullPolicy": "Never",
"command": ["dd", "if=/dev/zero", "of=/dev/null", "bs=200M", "count=1"],
"resources": {"limits": {"memory": "32Mi"}}}]}}"""
FETCH = """
url=$(eventually sh -c "pybernetes status --json | jq -er '.urls[][0]'")
eventually curl -fsS -H 'Host: web.localhost' "$url"
"""


def test_without_the_docker_group_the_message_names_the_fix(vm):
    vm.root("ufw --force enable; systemctl start docker")
    assert "usermod -aG docker" in vm.user("! pybernetes up --in-docker")


def test_an_image_serves_a_page_behind_an_ingress_and_a_node_port(vm):
    vm.root("usermod -aG docker dev; docker import /opt/images/python.tar python:3.11-slim")
    vm.user("""
        time pybernetes up --in-docker --timeout 600
        pybernetes load /opt/images/busybox.tar
        kubectl create deployment web --image busybox:latest -o json --dry-run=client \\
            -- sh -c 'echo hello >/tmp/index.html; exec httpd -f -h /tmp' |
            jq '.spec.template.spec.containers[0].imagePullPolicy = "Never"' | kubectl apply -f -
        kubectl create service nodeport web --tcp 80:80 --node-port 30080
        kubectl create ingress web --rule 'web.localhost/*=web:80'
        kubectl rollout status deployment/web --timeout 240s || { pybernetes why; false; }
        pybernetes doctor
    """)
    assert vm.user(FETCH) == "hello"
    assert vm.user("eventually curl -fsS http://127.0.0.1:30080") == "hello"
    assert vm.user("eventually kubectl exec deployment/web -- wget -qO- web") == "hello"
    assert vm.root("ss -Hltn | grep -v ' 127\\.\\|:22 ' || true") == ""


def test_a_memory_limit_is_enforced(vm):
    vm.user(f"""
        kubectl run hog --image busybox --restart Never --overrides '{HOG}'
        kubectl wait pod/hog --timeout 240s \\
            --for 'jsonpath={{.status.containerStatuses[0].state.terminated.reason}}=OOMKilled'
    """)


def test_data_survives_down_and_purge_removes_everything(vm):
    assert "refused" in vm.user("pybernetes down; ! kubectl get nodes")
    vm.user("pybernetes up --timeout 600")
    assert vm.user(FETCH) == "hello"
    vm.user("pybernetes down --purge; test ! -e ~/.pybernetes")
    left = "docker ps -aq; docker volume ls -q; docker images -a --format '{{.Repository}}'"
    assert vm.user(left) == "python"
