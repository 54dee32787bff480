"""We accept and refuse the same replies and certificates of other programs as kube-apiserver."""

import base64
import json
import os
from itertools import count
from random import Random

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from pybernetes.component.clock import SystemClock
from tests.support import generated_chains
from tests.support.generated_chains import FATAL, HARMLESS
from tests.support.generated_replies import Peer, edited, edits
from tests.support.kube_apiserver import Reference
from tests.support.waiting import until

pytestmark = pytest.mark.needs("kube-apiserver", "etcd")

SEED = int(os.environ.get("SEED", "1"))
PAIRS = 20
TLS, BUNDLE = generated_chains.chain(["leaf:issuers-subject"], has_intermediate=False)
"""Every peer has a certificate of the kind that Knative's webhook library issues."""
KEY = rsa.generate_private_key(65537, 2048)
JWK = jwt.algorithms.RSAAlgorithm.to_jwk(KEY.public_key(), as_dict=True)
KEY_SET = {
    "keys": [{"kty": "RSA", "kid": "1", "alg": "RS256", "use": "sig", "n": JWK["n"], "e": JWK["e"]}]
}
PROVIDER = {"issuer": "", "jwks_uri": "", "id_token_signing_alg_values_supported": ["RS256"]}
ISSUERS = [(), *Random(SEED).sample(edits({"provider": PROVIDER, "set": KEY_SET}, SEED)[12:], 63)]
"""The edits of each OIDC issuer's documents; Kubernetes allows 64 issuers."""
CONFIGMAPS = "/api/v1/namespaces/default/configmaps?dryRun=All"
NUMBERS = count()
OPENSSL_REFUSES = {
    "leaf:issuers-subject",
    "leaf:wrong-key-id",
    "leaf:any-usage",
    "leaf:rsa-1024",
    "leaf:signs-only-certificates",
    "ca:rsa-1024",
    "ca:any-usage",
    "bundle:namesake-first",
}


def encoded(content):
    return base64.b64encode(
        content if isinstance(content, bytes) else json.dumps(content).encode()
    ).decode()


def without_empty(tree):
    if isinstance(tree, dict):
        return {key: without_empty(value) for key, value in tree.items() if value}
    return [without_empty(each) for each in tree] if isinstance(tree, list) else tree


def always(reply):
    return lambda request: reply


def url(peer, path):
    return f"https://127.0.0.1:{peer.port}/{path}"


@pytest.fixture(scope="module")
def peer():
    with Peer(TLS) as peer:
        peer.routes["/token"] = peer.routes["/access"] = always({})
        for number, changes in enumerate(ISSUERS):
            urls = {"issuer": url(peer, number), "jwks_uri": url(peer, f"{number}/keys")}
            documents = edited({"provider": PROVIDER | urls, "set": KEY_SET}, changes)
            for path, name in ((".well-known/openid-configuration", "provider"), ("keys", "set")):
                peer.routes[f"/{number}/{path}"] = always(documents.get(name))
        yield peer


@pytest.fixture(scope="module")
def servers(start, peer, tmp_path_factory):
    """Sessions with our API server and with kube-apiserver."""
    directory = tmp_path_factory.mktemp("real")
    for path in ("token", "access"):
        cluster = {"server": url(peer, path), "certificate-authority-data": encoded(BUNDLE)}
        kubeconfig = {
            "clusters": [{"name": "it", "cluster": cluster}],
            "users": [{"name": "it", "user": {}}],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
            "current-context": "it",
        }
        (directory / path).write_text(json.dumps(kubeconfig))
    issuer = {"audiences": ["a"], "certificateAuthority": BUNDLE.decode()}
    claims = {
        "username": {"claim": "sub", "prefix": ""},
        "groups": {"claim": "groups", "prefix": ""},
    }
    issuers = [
        {"issuer": issuer | {"url": url(peer, number)}, "claimMappings": claims}
        for number in range(len(ISSUERS))
    ]
    kind = {"apiVersion": "apiserver.config.k8s.io/v1beta1", "kind": "AuthenticationConfiguration"}
    (directory / "oidc").write_text(json.dumps(kind | {"jwt": issuers}))
    flags = (
        f"--authentication-config={directory}/oidc",
        f"--authentication-token-webhook-config-file={directory}/token",
        "--authentication-token-webhook-version=v1",
        "--authorization-mode=Webhook",
        "--authorization-webhook-version=v1",
        f"--authorization-webhook-config-file={directory}/access",
    )
    sessions = start(*flags, "--addons=false"), start(*flags, server=Reference(directory, "etcd"))
    service = {
        "metadata": {"name": "hook"},
        "spec": {"type": "ExternalName", "externalName": "localhost"},
    }
    for each in sessions:
        each.post("/api/v1/namespaces/default/services", service)
    return sessions


def differences(servers, cases, outcome):
    """Return the cases for which `outcome(session, case)` differs, with ours and Kubernetes'."""
    outcomes = {case: [outcome(each, case) for each in servers] for case in cases}
    assert len({repr(real) for _, real in outcomes.values()}) > 1
    return {case: (ours, real) for case, (ours, real) in outcomes.items() if ours != real}


def register(servers, kind, version, client_configs):
    """Create webhooks, each for the ConfigMaps whose label `hook` has its name."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}
    hooks = [
        {
            "name": f"{name}.example.com",
            "clientConfig": config,
            "rules": [rule | {"operations": ["CREATE"]}],
            "objectSelector": {"matchLabels": {"hook": name}},
            "admissionReviewVersions": [version],
            "sideEffects": "None",
        }
        for name, config in client_configs.items()
    ]
    path = f"/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations"
    first = next(iter(client_configs))
    for each in servers:
        each.post(path, {"metadata": {"name": first}, "webhooks": hooks})
        until(lambda each=each: create(each, first).status != 201)  # its route is still missing


def create(session, hook):
    return session.request(
        "POST", CONFIGMAPS, {"metadata": {"name": "a", "labels": {"hook": hook}}}
    )


PATCH = [{"op": "add", "path": "/data", "value": {"a": "b"}}]
ALLOWED = {"allowed": True, "warnings": ["careful"], "auditAnnotations": {"a": "b"}}
PATCHED = {"allowed": True, "patchType": "JSONPatch", "patch": encoded(PATCH)}
CAUSES = {"name": "a", "causes": [{"field": "data"}]}
DENIED = {
    "allowed": False,
    "status": {"code": 422, "message": "no", "reason": "Invalid", "details": CAUSES},
}


@pytest.mark.parametrize(
    ("kind", "version", "response"),
    [
        ("validating", "v1", ALLOWED),
        ("validating", "v1", DENIED),
        ("mutating", "v1", PATCHED),
        ("mutating", "v1beta1", PATCHED),
        ("mutating", "v1", PATCH),
    ],
)
def test_admission_webhooks(servers, peer, kind, version, response):
    name = f"hook-{next(NUMBERS)}"
    register(servers, kind, version, {name: {"url": url(peer, name), "caBundle": encoded(BUNDLE)}})

    def review(uid, fields):
        envelope = {"apiVersion": f"admission.k8s.io/{version}", "kind": "AdmissionReview"}
        return envelope | {"response": {"uid": uid, **fields}}

    def outcome(session, changes):
        def reply(request):
            uid = request["request"]["uid"]
            if response is PATCH:
                return review(uid, PATCHED | {"patch": encoded(edited(PATCH, changes))})
            return edited(review(uid, response), changes)

        peer.routes[f"/{name}"] = reply
        result = create(session, name)
        if result.status == 500:
            # Whether failurePolicy applies; in 1.31 it did not to an undecodable patch.
            return response is PATCH or "failed calling webhook" in result.body["message"]
        fields = [result.body.get(each) or None for each in ("data", "message", "reason")]
        return result.status, fields, result.warnings

    cases = edits(PATCH if response is PATCH else review("", response), SEED, PAIRS)
    assert differences(servers, cases, outcome) == {}


@pytest.mark.parametrize("version", ["v1", "v1beta1"])
def test_conversion_webhooks(servers, peer, version):
    group = f"{version}.example.com"
    schema = {"type": "object"}
    versions = [
        {
            "name": name,
            "served": True,
            "storage": name == "v1",
            "schema": {"openAPIV3Schema": schema},
        }
        for name in ("v1", "v2")
    ]
    config = {"url": url(peer, "convert"), "caBundle": encoded(BUNDLE)}
    webhook = {"clientConfig": config, "conversionReviewVersions": [version]}
    spec = {
        **{"group": group, "scope": "Cluster", "names": {"kind": "Thing", "plural": "things"}},
        **{"versions": versions, "conversion": {"strategy": "Webhook", "webhook": webhook}},
    }

    def review(request):
        (original,) = request["objects"]
        thing = {"apiVersion": request["desiredAPIVersion"], "kind": "Thing"}
        thing["metadata"] = {
            "name": original["metadata"]["name"],
            "uid": original["metadata"]["uid"],
            "labels": {"a": "b"},
        }
        response = {
            "uid": request["uid"],
            "result": {"status": "Success"},
            "convertedObjects": [thing],
        }
        return {
            "apiVersion": f"apiextensions.k8s.io/{version}",
            "kind": "ConversionReview",
            "response": response,
        }

    def outcome(session, changes):
        peer.routes["/convert"] = lambda body: edited(review(body["request"]), changes)
        name = f"thing-{next(NUMBERS)}"  # conversions are cached
        thing = {"apiVersion": f"{group}/v2", "kind": "Thing", "metadata": {"name": name}}
        result = session.request("POST", f"/apis/{group}/v2/things?dryRun=All", thing)
        return result.status, result.body["metadata"].get("labels") or {}

    for each in servers:
        crd = {"metadata": {"name": f"things.{group}"}, "spec": spec}
        each.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
        until(lambda each=each: each.request("GET", f"/apis/{group}/v1/things").status, 200)
    request = {
        "uid": "",
        "desiredAPIVersion": "",
        "objects": [{"metadata": {"name": "", "uid": ""}}],
    }
    assert differences(servers, edits(review(request), SEED, PAIRS), outcome) == {}


def authenticated(session, token):
    review = session.post("/apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": token}})
    user = review["status"].get("user", {})
    user["extra"] = {key: values or [] for key, values in user.get("extra", {}).items()}
    return review["status"].get("authenticated", False), user


def test_token_webhooks(servers, peer):
    user = {"username": "jane", "uid": "1", "groups": ["dev"], "extra": {"a": ["b"]}}
    status = {"authenticated": True, "user": user, "error": ""}
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "status": status}

    def outcome(session, changes):
        peer.routes["/token"] = always(edited(review, changes))
        return authenticated(session, f"token-{next(NUMBERS)}")

    found = differences(servers, edits(review, SEED, PAIRS), outcome)
    peer.routes["/token"] = always({})
    assert found == {}


def test_authorization_webhooks(servers, peer):
    status = {"allowed": True, "denied": False, "reason": "why", "evaluationError": ""}
    review = {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SubjectAccessReview",
        "status": status,
    }

    def outcome(session, changes):
        peer.routes["/access"] = always(edited(review, changes))
        spec = {
            "user": f"user-{next(NUMBERS)}",
            "nonResourceAttributes": {"path": "/a", "verb": "get"},
        }
        result = session.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", {"spec": spec})
        verdict = [result["status"].get(each) for each in ("allowed", "denied", "reason")]
        return verdict, "evaluationError" in result["status"]

    assert differences(servers, edits(review, SEED, PAIRS), outcome) == {}


def claims_of(peer, number):
    now_s = int(SystemClock().now().timestamp())
    times = {"exp": now_s + 3600, "nbf": now_s, "iat": now_s}
    return {"iss": url(peer, number), "aud": ["a"], "sub": "jane", "groups": ["dev"], **times}


def signed(claims):
    key = jwt.Key.load(KEY, "RS256")
    return jwt.PyJWS().encode(json.dumps(claims).encode(), key, headers={"kid": "1"})


def test_oidc_claims(servers, peer):
    claims = claims_of(peer, 0)
    until(lambda: authenticated(servers[1], signed(claims))[0])  # it starts in the background

    def outcome(session, changes):
        return authenticated(session, signed(edited(claims, changes)))

    # Differs: we refuse a null username, which Kubernetes reads as "".
    documented = {(("sub",), "null")}
    cases = [each for each in edits(claims, SEED, PAIRS) if documented.isdisjoint(each)]
    assert differences(servers, cases, outcome) == {}


def test_oidc_discovery_and_keys(servers, peer):
    def outcome(session, changes):
        return authenticated(session, signed(claims_of(peer, ISSUERS.index(changes))))[0]

    assert differences(servers, ISSUERS, outcome) == {}


def test_discovery_of_aggregated_apis(servers, peer):
    resources = [
        {
            "name": "things",
            "singularName": "thing",
            "namespaced": True,
            "kind": "Thing",
            "verbs": ["get"],
            "shortNames": ["t"],
        },
        {"name": "things/status", "namespaced": True, "kind": "Thing", "verbs": ["get"]},
    ]
    listing = {"apiVersion": "v1", "kind": "APIResourceList", "resources": resources}
    cases = [
        (),
        *Random(SEED).sample(edits(listing, SEED)[1:], 2 * PAIRS),
    ]
    for number, changes in enumerate(cases):
        group = f"g{number}.example.org"
        peer.routes[f"/apis/{group}/v1"] = always(edited(listing, changes))
        spec = {"group": group, "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1}
        service = {"namespace": "default", "name": "hook", "port": peer.port}
        spec |= {"service": service, "caBundle": encoded(BUNDLE)}
        for each in servers:
            body = {"metadata": {"name": f"v1.{group}"}, "spec": spec}
            each.post("/apis/apiregistration.k8s.io/v1/apiservices", body)

    def discovered(session):
        accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
        groups = {each["metadata"]["name"]: each for each in session.get("/apis", accept)["items"]}
        return {
            changes: without_empty(groups.get(f"g{number}.example.org", {}).get("versions"))
            for number, changes in enumerate(cases)
        }

    def differing():
        ours, real = map(discovered, servers)
        return {
            case: (ours[case], real[case])
            for case in cases
            if not ours[case] or ours[case] != real[case]
        }

    until(differing, {})
    assert [each.get("/apis/g0.example.org/v1") for each in servers] == [listing, listing]


def test_certificate_chains(servers):
    rng = Random(SEED)
    oddities = (*HARMLESS, *FATAL)
    sets = [(), *((each,) for each in oddities)]
    sets += [("leaf:issuers-subject", each) for each in oddities]
    sets += [(*rng.sample(HARMLESS, 2), rng.choice(oddities)) for _ in range(2 * PAIRS)]
    chains = {
        (each, has_intermediate): generated_chains.chain(each, has_intermediate=has_intermediate)
        for each in sets
        for has_intermediate in (False, True)
    }
    names = {case: f"chain-{number}" for number, case in enumerate(chains)}

    def outcome(session, case):
        peer.tls = chains[case][0]
        result = create(session, names[case])
        assert result.status == 201 or "x509" in result.body["message"], result
        return result.status == 201

    with Peer(TLS) as peer:
        peer.keeps_alive = False
        service = {"namespace": "default", "name": "hook", "port": peer.port}
        configs = {
            names[case]: {"service": service, "caBundle": encoded(chains[case][1])}
            for case in chains
        }
        register(servers, "validating", "v1beta1", configs)
        peer.routes["/"] = always({"response": {"allowed": True}})
        found = differences(servers, chains, outcome)
    assert {case: each for case, each in found.items() if not is_documented(*case, each[0])} == {}


def is_documented(oddities, has_intermediate, is_accepted):
    """Whether docs/differences.md explains our verdict on a chain."""
    if is_accepted:
        return False
    is_issuer_sent = has_intermediate and not {"bundle:issuer", "bundle:leaf"} & {*oddities}
    only_openssl_decides = is_issuer_sent or "ca:permits-name" in oddities
    return only_openssl_decides and not OPENSSL_REFUSES.isdisjoint(oddities)
