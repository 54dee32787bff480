"""The publisher of the API server's ClusterTrustBundle."""

from pybernetes.api.certificates_v1 import ClusterTrustBundle

from ...config import Config
from ...core.certificates import trust_bundle
from ...core.certificates.trust_bundle import SIGNER
from ..parts import ControllerContext, Loop, on_change
from .cluster_ca import ClusterCa


def trust_bundle_publisher(context: ControllerContext, config: Config) -> Loop:
    """Keep one bundle for the API server's signer, with the content of --cluster-ca."""
    bundles = context.caches.of(ClusterTrustBundle)
    ca = ClusterCa(config.cluster_ca)
    bundles.add_index("signer", lambda bundle: (bundle.spec.signer_name,))

    async def observe(signer: str) -> trust_bundle.Observed:
        return trust_bundle.Observed(bundles.by_index("signer", signer), ca.pem)

    controller = context.controller(
        "kube-apiserver-serving-clustertrustbundle-publisher",
        observe=observe,
        reconcile=trust_bundle.reconcile,
        keys=lambda: (SIGNER,),
        needs=(bundles,),
    )

    def bundle_changed(bundle: ClusterTrustBundle) -> None:
        if bundle.spec.signer_name == SIGNER:
            controller.queue.add(SIGNER)

    ca.follow(context.tasks, lambda: controller.queue.add(SIGNER))
    bundles.add_handler(on_change(bundle_changed))
    return controller
