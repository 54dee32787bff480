"""An operator with three bugs, which docs/operator-tutorial.md finds and fixes.

Each Database gets a password and a Service. While it is public, a NetworkPolicy admits all clients.
"""

import secrets
import time

from httpx2 import HTTPError
from lightkube import ApiError, Client
from lightkube.generic_resource import create_namespaced_resource
from lightkube.resources.core_v1 import Secret, Service
from lightkube.resources.networking_v1 import NetworkPolicy
from lightkube.types import PatchType

RETRY_S = 0.1

Database = create_namespaced_resource("example.com", "v1", "Database", "databases")
client = Client()
public = set()


def reconcile(database):
    name = database.metadata.name
    generation = database.metadata.generation
    if database.get("status", {}).get("observedGeneration") == generation:
        return
    pods = {"database": name}

    if not exists(Secret, name):
        create(Secret, database, stringData={"password": secrets.token_urlsafe()})
        create(Service, database, spec={"selector": pods, "ports": [{"port": 5432}]})

    if database.spec["public"]:
        policy = {"podSelector": {"matchLabels": pods}, "ingress": [{}]}
        try:
            create(NetworkPolicy, database, spec=policy)
        except ApiError:
            print(f"{name} is public already")
        public.add(name)
    elif name in public:
        public.remove(name)
        client.delete(NetworkPolicy, name)

    status = {"phase": "Ready", "observedGeneration": generation}
    client.patch(Database.Status, name, {"status": status}, patch_type=PatchType.MERGE)


def exists(kind, name):
    return any(client.list(kind, fields={"metadata.name": name}))


def create(kind, database, **fields):
    name = database.metadata.name
    uid = database.metadata.uid
    owner = {"apiVersion": database.apiVersion, "kind": database.kind, "name": name, "uid": uid}
    client.create(kind.from_dict({"metadata": {"name": name, "ownerReferences": [owner]}} | fields))


while True:
    try:
        for event, database in client.watch(Database):  # starts with every existing Database
            if event != "DELETED":
                reconcile(database)
    except HTTPError as error:
        print(f"retrying: {error}")
        time.sleep(RETRY_S)
