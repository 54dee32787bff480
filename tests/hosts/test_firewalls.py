"""One root cluster under ufw, firewalld, nftables.service and systemd-networkd, with reloads."""

import pytest

PYTHON = "/opt/checkout/.venv/bin/python"
CHECKS = f"""
fetch() {{ kubectl exec client -- sh -ec "for url in $*; do wget -qO- -T 5 http://\\$url/; done"; }}
all_is_reached() {{
    eventually fetch "$(cat server-ip):8000" server:8000 203.0.113.9:8000 192.0.2.2:8000
    kubectl exec client -- nc -w 20 kubernetes 443 </dev/null
}}
host_is_closed() {{ ! kubectl exec client -- nc -w 3 host.docker.internal 22 </dev/null; }}
start() {{
    pybernetes up --runtime $1 --timeout 300
    pybernetes load /opt/images/busybox.tar
    for name in client server; do
        kubectl run $name --image busybox --image-pull-policy Never \
            --overrides '{{"spec": {{"terminationGracePeriodSeconds": 0}}}}' -- \
            sh -c 'echo pod >/tmp/index.html; exec httpd -f -p 8000 -h /tmp'
    done
    kubectl expose pod server --port 8000 --external-ip 203.0.113.9
    kubectl wait pods --all --for condition=Ready --timeout 300s
    kubectl get pod server -o jsonpath={{.status.podIP}} >server-ip
}}
stop() {{
    pybernetes down --purge
    if {{ nft list ruleset; ip rule; }} | grep -E 'pyb|203.0.113.9'; then false; fi
}}
firewalls() {{
    "$@" {PYTHON} -c 'import pybernetes.cluster.host_network as it; print(it.firewalls())'
}}
"""


@pytest.fixture(scope="module")
def run(vm):
    """Start the cluster behind ufw, and a server outside; return a function that runs a script."""
    vm.root(f"""{CHECKS}
        ip netns add outside
        ip link add lan up type veth peer name lan netns outside
        ip address add 192.0.2.1/24 dev lan
        ip -n outside address add 192.0.2.2/24 dev lan
        ip -n outside link set lan up
        echo outside >/srv/index.html
        ip netns exec outside busybox httpd -p 8000 -h /srv
        ufw --force enable
        start process
    """)
    return lambda script: vm.root(CHECKS + script)


def test_cluster_networking_works_with_ufw(run):
    run("""
        all_is_reached
        host_is_closed
        test "$(firewalls)" = "['ufw']"
        test "$(firewalls runuser -u dev --)" = "['ufw']"
        ufw route deny to 192.0.2.2
        ufw reload
        eventually fetch server:8000
        if fetch 192.0.2.2:8000; then false; fi
        ufw --force disable
    """)


def test_cluster_networking_works_with_the_nftables_service(run):
    run("""
        cat >/etc/nftables.conf <<-'END'
            flush ruleset
            table inet filter {
                chain input {
                    type filter hook input priority filter; policy drop
                    iif lo accept
                    ct state established,related accept
                }
                chain forward { type filter hook forward priority filter; policy drop; }
            }
END
        for action in start reload; do
            systemctl $action nftables
            all_is_reached
        done
        host_is_closed
        test "$(firewalls runuser -u dev --)" = "['nftables']"
        systemctl stop nftables
    """)


def test_cluster_networking_works_with_systemd_networkd(run):
    run("""
        printf '[Match]\\nName=lan\\n[Network]\\nAddress=192.0.2.1/24\\n' \
            >/etc/systemd/network/lan.network
        ip rule add to 198.51.100.1 lookup 7
        systemctl restart systemd-networkd
        eventually sh -c '! ip rule | grep 198.51.100.1'
        all_is_reached
    """)


def test_rules_survive_a_firewalld_reload_and_are_removed_by_down(run):
    run("""
        systemctl start firewalld
        firewall-cmd --state
        all_is_reached
        host_is_closed
        firewall-cmd --reload
        all_is_reached
        systemctl restart firewalld
        firewall-cmd --state
        all_is_reached
        test "$(firewalls)" = "['firewalld']"
        nft list ruleset | grep pyb
        grep -i firewall ~/.pybernetes/logs/proxy.log
        stop
    """)


def test_docker_runtime_works_with_firewalld(run):
    run("""
        systemctl start firewalld docker
        start docker
        all_is_reached
        firewall-cmd --get-active-zones
        grep -i firewall ~/.pybernetes/logs/proxy.log
        stop
    """)
