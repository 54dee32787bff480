"""A typical kopf operator for built-in kinds and for one custom resource."""

import os

import kopf


@kopf.on.startup()
def configure(settings: kopf.OperatorSettings, **_: object) -> None:
    settings.posting.level = 20
    settings.watching.server_timeout = 60
    pki = os.environ["WEBHOOK_PKI"]
    settings.admission.server = kopf.WebhookServer(
        addr="127.0.0.1",
        certfile=f"{pki}/webhook.crt",
        pkeyfile=f"{pki}/webhook.key",
        cafile=f"{pki}/ca.crt",
    )
    settings.admission.managed = "auto.kopf.dev"


@kopf.on.create("configmaps", labels={"managed": "yes"})
def created(body: kopf.Body, name: str, **_: object) -> None:
    kopf.info(body, reason="Greeted", message=f"hello {name}")


@kopf.on.update("configmaps", labels={"managed": "yes"}, field="data.colour")
def coloured(old: str, new: str, patch: kopf.Patch, **_: object) -> None:
    patch.metadata.annotations["colours"] = f"{old}-{new}"


@kopf.on.delete("configmaps", labels={"managed": "yes"})
async def deleted(namespace: str, name: str, body: kopf.Body, **_: object) -> None:
    kopf.info(body, reason="Parted", message=f"goodbye {name}")


@kopf.timer("deployments", interval=0.5, labels={"managed": "yes"})
def ticked(patch: kopf.Patch, annotations: kopf.Annotations, **_: object) -> None:
    patch.metadata.annotations["ticks"] = str(int(annotations.get("ticks", "0")) + 1)


@kopf.daemon("services", labels={"managed": "yes"})
async def followed(stopped: kopf.DaemonStopped, patch: kopf.Patch, **_: object) -> None:
    patch.metadata.annotations["followed"] = "yes"


@kopf.on.create("robots.stable.example.com")
def assembled(spec: kopf.Spec, status: kopf.Status, patch: kopf.Patch, **_: object) -> object:
    patch.status["arms"] = spec["arms"]
    return {"message": "assembled"}


@kopf.on.field("robots.stable.example.com", field="spec.arms")
def refitted(new: int, patch: kopf.Patch, **_: object) -> None:
    patch.status["arms"] = new


@kopf.on.validate("secrets", labels={"managed": "yes"})
def judged(spec: kopf.Spec, name: str, warnings: list[str], **_: object) -> None:
    warnings.append("somebody is watching")
    if name == "bad":
        raise kopf.AdmissionError("bad names are not allowed", code=429)


@kopf.on.mutate("secrets", labels={"managed": "yes"}, operation="CREATE")
def completed(patch: kopf.Patch, **_: object) -> None:
    patch.metadata.annotations["completed"] = "yes"
