#!/usr/bin/env bash
# Generates Go stubs below ./kube: one package for each .proto file that the example needs.
# Needs protoc, protoc-gen-go and protoc-gen-go-grpc.
set -euo pipefail

module=example.com/hello
pybernetes protos protos
files=(kube/options.proto kube/{meta,rpc,core,apps,autoscaling,policy,authentication}/v1.proto
       kube/{core,apps}/v1_services.proto)
options=module=$module
for file in "${files[@]}"; do
    options+=",M$file=$module/${file%.proto}"
done
${PROTOC:-protoc} -I protos --go_out="$options:." --go-grpc_out="$options:." "${files[@]}"
