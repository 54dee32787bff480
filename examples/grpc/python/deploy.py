"""Deploys an app, watches the rollout and reads its logs, with plain grpcio.

pip install grpcio grpcio-tools
pybernetes protos protos
python -m grpc_tools.protoc -I protos --python_out=. --grpc_python_out=. $(find protos/kube -type f)
eval "$(pybernetes env)"
python deploy.py
"""

import os
from pathlib import Path

import grpc
from kube.apps import v1_pb2 as apps
from kube.apps.v1_services_pb2_grpc import DeploymentsStub
from kube.core.v1_services_pb2_grpc import PodsStub
from kube.rpc import v1_pb2 as rpc

NAME = "hello-python"
LABELS = {"app": NAME}
CONTAINER = {
    "name": "hello",
    "image": "python:3.14-slim",
    "command": ["sh", "-c", "echo Hello from Python; exec sleep 3600"],
}
DEPLOYMENT = apps.Deployment(
    metadata={"namespace": "default", "name": NAME},
    spec={
        "replicas": 2,
        "selector": {"matchLabels": LABELS},
        "template": {
            "metadata": {"labels": LABELS},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [CONTAINER]},
        },
    },
)

credentials = grpc.ssl_channel_credentials(
    root_certificates=Path(os.environ["PYBERNETES_GRPC_CA"]).read_bytes(),
    private_key=Path(os.environ["PYBERNETES_GRPC_KEY"]).read_bytes(),
    certificate_chain=Path(os.environ["PYBERNETES_GRPC_CERT"]).read_bytes(),
)

with grpc.secure_channel(os.environ["PYBERNETES_GRPC_ADDRESS"], credentials) as channel:
    deployments = DeploymentsStub(channel)
    pods = PodsStub(channel)
    applied = deployments.Apply(DEPLOYMENT, metadata=[("field-manager", "example")])

    events = deployments.Watch(rpc.WatchRequest(namespace="default", name=NAME))
    for event in events:
        status = event.object.status
        print(f"{status.readyReplicas} of 2 replicas are ready")
        is_current = status.observedGeneration >= applied.metadata.generation
        if is_current and status.updatedReplicas == status.readyReplicas == 2:
            break
    events.cancel()

    pod = pods.List(rpc.ListRequest(namespace="default", labelSelector=f"app={NAME}")).items[0]
    log = pods.Logs(rpc.LogsRequest(namespace="default", name=pod.metadata.name, follow=True))
    print(next(log).text, end="")
    log.cancel()

    deployments.Delete(rpc.DeleteRequest(namespace="default", name=NAME))
