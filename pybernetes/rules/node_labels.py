"""The labels that a node may set on itself under the NodeRestriction admission plugin.

Source: Kubernetes, staging/src/k8s.io/kubelet/pkg/apis/well_known_labels.go and
plugin/pkg/admission/noderestriction.
"""

from typing import Final

from pybernetes.machinery import well_known

OWN: Final = (
    well_known.BETA_ARCH,
    well_known.BETA_INSTANCE_TYPE,
    well_known.BETA_OS,
    well_known.BETA_REGION,
    well_known.BETA_ZONE,
    well_known.ARCH,
    well_known.HOSTNAME,
    well_known.OS,
    well_known.INSTANCE_TYPE,
    well_known.REGION,
    well_known.ZONE,
)
"""The Kubernetes labels that a node may set, besides all those under OWN_DOMAINS."""
OWN_DOMAINS: Final = ("kubelet.kubernetes.io", "node.kubernetes.io")
SIMULATED: Final = "pybernetes.io/simulated"
"""Label of simulated nodes; the value is the name of their group."""
_KUBERNETES: Final = ("kubernetes.io", "k8s.io")
_RESTRICTED: Final = "node-restriction.kubernetes.io"


def is_settable_by_node(label: str) -> bool:
    """Whether a node may set this label on itself: any that Kubernetes does not reserve."""
    domain = label.partition("/")[0] if "/" in label else ""
    if _is_subdomain(domain, _RESTRICTED):
        return False
    if not any(_is_subdomain(domain, reserved) for reserved in _KUBERNETES):
        return True
    return label in OWN or any(_is_subdomain(domain, allowed) for allowed in OWN_DOMAINS)


def _is_subdomain(domain: str, other: str) -> bool:
    return domain == other or domain.endswith(f".{other}")
