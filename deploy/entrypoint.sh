#!/bin/sh
# Runs `pybernetes ARGUMENTS`. After `up` or `join` it stays until the supervisor exits.
#   TOKEN_OUTPUT       file for a control-plane join token, valid for an hour
#   KUBECONFIG_OUTPUT  file for the admin kubeconfig, with the server https://127.0.0.1:6443
set -eu
data=$PYBERNETES_DATA_DIR
case ${1-} in up | join) ;; *) exec pybernetes "$@" ;; esac

# The shell, which also reaps orphans, handles signals only while it is in `wait`.
run() { "$@" & wait $!; }
trap 'kill ${!-} 2>/dev/null || true; pybernetes down; exit $?' TERM INT
rm -f /run/ready

# `join` needs a quorum, which may need this machine.
if [ "$1" = join ] && [ -e "$data/machine-servers" ] && [ ! -e "$data/join.partial" ]; then
    set -- up
fi
for word; do
    case $word in --token-file=*)
        [ -e "${word#*=}" ] || echo "Waiting for ${word#*=}"
        until [ -e "${word#*=}" ]; do run sleep 0.2; done
    esac
done
run pybernetes "$@"

# Writes standard input to a private file that belongs to the owner of its directory.
save() {
    (umask 077 && cat >"$1.partial")
    chown --reference="$(dirname "$1")" "$1.partial"
    mv "$1.partial" "$1"
}
if [ -n "${TOKEN_OUTPUT-}" ]; then
    # On success its standard error repeats the token.
    token=$(pybernetes token create --control-plane --ttl=1h 2>/run/error) || { cat /run/error; exit 1; }
    rm /run/error
    echo "$token" | save "$TOKEN_OUTPUT"
fi
if [ -n "${KUBECONFIG_OUTPUT-}" ]; then
    sed 's|server: .*|server: https://127.0.0.1:6443|' "$data/kubeconfig" | save "$KUBECONFIG_OUTPUT"
fi

touch /run/ready
run flock --shared "$data/run/lock" true
echo "The supervisor has exited; see $data/logs/supervisor.log" >&2
exit 1
