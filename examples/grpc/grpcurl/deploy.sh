#!/usr/bin/env bash
# Deploys an app, watches the rollout and reads its logs, with grpcurl and server reflection.
# Needs grpcurl and jq. Run `eval "$(pybernetes env)"` first.
set -euo pipefail

name=hello-grpcurl
grpc=(grpcurl -cacert "$PYBERNETES_GRPC_CA" -cert "$PYBERNETES_GRPC_CERT" -key "$PYBERNETES_GRPC_KEY" -d @)

"${grpc[@]}" -H 'field-manager: example' "$PYBERNETES_GRPC_ADDRESS" kube.apps.v1.Deployments/Apply >/dev/null <<JSON
{
  "metadata": {"namespace": "default", "name": "$name"},
  "spec": {
    "replicas": 2,
    "selector": {"matchLabels": {"app": "$name"}},
    "template": {
      "metadata": {"labels": {"app": "$name"}},
      "spec": {
        "terminationGracePeriodSeconds": 1,
        "containers": [{
          "name": "hello",
          "image": "python:3.14-slim",
          "command": ["sh", "-c", "echo Hello from grpcurl; exec sleep 3600"]
        }]
      }
    }
  }
}
JSON

# first METHOD REQUEST FILTER: prints the first result of a jq filter on a stream, then ends the call.
first() {
    exec 3< <(exec "${grpc[@]}" "$PYBERNETES_GRPC_ADDRESS" "$1" <<<"$2")
    jq --null-input --raw-output --exit-status "first(inputs | $3)" <&3
    kill $!
}

first kube.apps.v1.Deployments/Watch "{\"namespace\": \"default\", \"name\": \"$name\"}" '
    .object | select(.status.observedGeneration == .metadata.generation)
    | .status | select(.updatedReplicas == 2 and .readyReplicas == 2) | "2 of 2 replicas are ready"'

pod=$("${grpc[@]}" "$PYBERNETES_GRPC_ADDRESS" kube.core.v1.Pods/List \
    <<<"{\"namespace\": \"default\", \"labelSelector\": \"app=$name\"}" | jq -r '.items[0].metadata.name')

first kube.core.v1.Pods/Logs "{\"namespace\": \"default\", \"name\": \"$pod\", \"follow\": true}" \
    '.text | rtrimstr("\n")'

"${grpc[@]}" "$PYBERNETES_GRPC_ADDRESS" kube.apps.v1.Deployments/Delete >/dev/null \
    <<<"{\"namespace\": \"default\", \"name\": \"$name\"}"
