#!/usr/bin/env bash
# Runs after the job. The runner passes what main.sh wrote to $GITHUB_STATE as STATE_name.
set -uo pipefail
source "$(dirname -- "$(realpath -- "$0")")/runner.sh"

code=0
for container in "${STATE_registry_for_pods:-}" "${STATE_registry:-}"; do
    [ -z "$container" ] || docker rm --force -- "$container" || code=1
done
if [ -n "${STATE_cluster:-}" ]; then
    "$home/bin/kind" delete cluster --name="$STATE_cluster" --kubeconfig="${INPUT_KUBECONFIG:-}" || code=1
fi
[ "${INPUT_IGNORE_FAILED_CLEAN:-}" = true ] || exit "$code"
