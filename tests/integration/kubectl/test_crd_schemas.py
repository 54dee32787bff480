"""CRD schemas through kubectl: validation, pruning, defaulting, field ownership, conversion."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.apiserver_process import ApiServerProcess
from tests.support.kubectl_session import Session
from tests.support.webhook_server import WebhookServer

GAMES = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: games.play.example.com}
spec:
  group: play.example.com
  scope: Namespaced
  names: {plural: games, kind: Game}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        description: A game that friends play.
        properties:
          spec:
            type: object
            required: [title]
            properties:
              title: {type: string, pattern: "^[A-Z]", description: What it is called.}
              players: {type: integer, minimum: 1, maximum: 8, default: 2}
              mode: {type: string, enum: [fair, wild]}
              teams:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
                items:
                  type: object
                  required: [name]
                  properties: {name: {type: string}, points: {type: integer}}
              rules: {type: object, x-kubernetes-preserve-unknown-fields: true}
          status:
            type: object
            properties: {round: {type: integer}}
"""


def game(name: str, **spec: object) -> str:
    """Return a Game manifest as JSON, which is valid YAML."""
    metadata = {"name": name}
    kind = {"apiVersion": "play.example.com/v1", "kind": "Game"}
    return json.dumps({**kind, "metadata": metadata, "spec": spec})


@pytest.fixture(scope="module")
def games(kube: ApiServerProcess) -> Iterator[None]:
    kube.kubectl("create", "-f", "-", stdin=GAMES)
    kube.kubectl("wait", "--for=condition=Established", "crd/games.play.example.com")
    yield
    kube.kubectl("delete", "crd", "games.play.example.com", "--wait=false")


def test_custom_resource_is_validated_pruned_and_defaulted(games: None, session: Session) -> None:
    session.write("good.yaml", game("chess", title="Chess", rules={"castling": {"long": True}}))
    invalid = {"title": "go", "players": 9, "mode": "x", "teams": [{"name": "a"}, {"name": "a"}]}
    session.write("wrong.yaml", game("go", **invalid))
    session.write(
        "unknown.yaml", game("poker", title="Poker", bluff=True, teams=[{"name": "a", "x": 1}])
    )
    session.play(
        """
$ kubectl create -f good.yaml
game.play.example.com/chess created
$ kubectl get game chess -o jsonpath={.spec}
{"players":2,"rules":{"castling":{"long":true}},"title":"Chess"}
$ kubectl create -f wrong.yaml
The Game "go" is invalid:
* spec.mode: Unsupported value: "x": supported values: "fair", "wild"
* spec.players: Invalid value: 9: spec.players in body should be less than or equal to 8
* spec.title: Invalid value: "go": spec.title in body should match '^[A-Z]'
* spec.teams[1]: Duplicate value: {"name":"a"}
[exit 1]
$ kubectl create -f unknown.yaml
Error from server (BadRequest): error when creating "unknown.yaml": Game in version "v1" cannot be handled as a Game: strict decoding error: unknown field "spec.bluff", unknown field "spec.teams[0].x"
[exit 1]
$ kubectl create -f unknown.yaml --validate=warn
game.play.example.com/poker created
Warning: unknown field "spec.bluff"
Warning: unknown field "spec.teams[0].x"
$ kubectl get game poker -o jsonpath={.spec.teams}
[{"name":"a"}]
$ kubectl patch game chess --type=merge -p '{"spec":{"players":0}}'
The Game "chess" is invalid: spec.players: Invalid value: 0: spec.players in body should be greater than or equal to 1
[exit 1]
$ kubectl patch game chess --type=merge --subresource=status -p '{"status":{"round":"two"}}'
The Game "chess" is invalid: status.round: Invalid value: "string": round in body must be of type integer: "string"
[exit 1]
$ kubectl explain game.spec.title
GROUP:      play.example.com
KIND:       Game
VERSION:    v1

FIELD: title <string>


DESCRIPTION:
    What it is called.
…
"""
    )


def test_server_side_apply_follows_the_schema_list_types(games: None, session: Session) -> None:
    session.write("a.yaml", game("go", title="Go", teams=[{"name": "black", "points": 1}]))
    session.write("b.yaml", game("go", title="Go", teams=[{"name": "white"}]))
    session.write("c.yaml", game("go", title="Othello", teams=[{"name": "black", "points": 2}]))
    session.write("d.yaml", game("go", title="Go", moves=1))
    session.play(
        """
$ kubectl apply --server-side --field-manager=a -f a.yaml
game.play.example.com/go serverside-applied
$ kubectl apply --server-side --field-manager=b -f b.yaml
game.play.example.com/go serverside-applied
$ kubectl get game go -o jsonpath={.spec.teams}
[{"name":"black","points":1},{"name":"white"}]
$ kubectl apply --server-side --field-manager=b -f c.yaml
error: Apply failed with 2 conflicts: conflicts with "a":
- .spec.title
- .spec.teams[name="black"].points
…
[exit 1]
$ kubectl apply --server-side --field-manager=b -f d.yaml
Error from server: failed to create typed patch object (…/go; play.example.com/v1, Kind=Game): .spec.moves: field not declared in schema
[exit 1]
"""
    )


def test_new_default_applies_to_existing_objects_on_read(games: None, session: Session) -> None:
    session.write("old.yaml", game("mill", title="Mill"))
    session.write(
        "crd.yaml", GAMES.replace("enum: [fair, wild]", "enum: [fair, wild], default: fair")
    )
    session.play(
        """
$ kubectl create -f old.yaml
game.play.example.com/mill created
$ kubectl replace -f crd.yaml
customresourcedefinition.apiextensions.k8s.io/games.play.example.com replaced
$ kubectl get game mill -o jsonpath={.spec.mode}
fair
"""
    )


BOATS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {{name: boats.sea.example.com}}
spec:
  group: sea.example.com
  scope: Namespaced
  names: {{plural: boats, kind: Boat}}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1]
      clientConfig: {{url: "{url}/convert", caBundle: {bundle}}}
  versions:
  - name: v1
    served: true
    storage: true
    selectableFields: [{{jsonPath: .spec.feet}}]
    schema: {{openAPIV3Schema: {{type: object, properties: {{spec: {{type: object, properties: {{feet: {{type: integer}}}}}}}}}}}}
  - name: v2
    served: true
    storage: false
    selectableFields: [{{jsonPath: .spec.metres}}]
    schema: {{openAPIV3Schema: {{type: object, properties: {{spec: {{type: object, properties: {{metres: {{type: integer}}}}}}}}}}}}
"""


def convert_boats(path: str, review: dict[str, Any]) -> object:
    """Convert between feet and metres; fail for the boat named "raft"."""
    request = review["request"]
    api_version = request["desiredAPIVersion"]
    objects = []
    for boat in request["objects"]:
        spec = boat["spec"]
        size = spec["feet"] // 3 if "feet" in spec else spec["metres"] * 3
        unit = "feet" if api_version.endswith("v1") else "metres"
        objects.append({**boat, "apiVersion": api_version, "spec": {unit: size}})
    result = {"status": "Success"}
    if any(boat["metadata"]["name"] == "raft" for boat in objects):
        result = {"status": "Failure", "message": "a raft has no length"}
    response = {"uid": request["uid"], "convertedObjects": objects, "result": result}
    return {"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}


def test_conversion_webhook_converts_between_versions(session: Session, tmp_path: Path) -> None:
    with WebhookServer(tmp_path / "webhook", convert_boats) as webhook:
        bundle = base64.b64encode(webhook.files.ca.read_bytes()).decode()
        session.write("crd.yaml", BOATS.format(url=webhook.url, bundle=bundle))
        kind = {"apiVersion": "sea.example.com/v2", "kind": "Boat"}
        for name, metres in (("ferry", 30), ("raft", 2)):
            boat = {**kind, "metadata": {"name": name}, "spec": {"metres": metres}}
            session.write(f"{name}.yaml", json.dumps(boat))
        session.play(
            """
$ kubectl create -f crd.yaml
customresourcedefinition.apiextensions.k8s.io/boats.sea.example.com created
$ kubectl wait --for=condition=Established crd/boats.sea.example.com
customresourcedefinition.apiextensions.k8s.io/boats.sea.example.com condition met
$ kubectl create -f ferry.yaml
boat.sea.example.com/ferry created
$ kubectl get boats.v1.sea.example.com ferry -o jsonpath={.spec}
{"feet":90}
$ kubectl patch boats.v2.sea.example.com ferry --type=merge -p '{"spec":{"metres":40}}'
boat.sea.example.com/ferry patched
$ kubectl get boats.v2.sea.example.com -o jsonpath={.items[*].spec}
{"metres":40}
$ kubectl get boats.v1.sea.example.com -o jsonpath={.items[*].spec}
{"feet":120}
$ kubectl get boats.v2.sea.example.com --field-selector=spec.metres=40 -o name
boat.sea.example.com/ferry
$ kubectl get boats.v2.sea.example.com --field-selector=spec.metres=120 -o name
$ kubectl create -f raft.yaml
Error from server: error when creating "raft.yaml": conversion webhook for sea.example.com/v2, Kind=Boat failed: a raft has no length
[exit 1]
$ kubectl delete crd boats.sea.example.com
customresourcedefinition.apiextensions.k8s.io "boats.sea.example.com" deleted
"""
        )
