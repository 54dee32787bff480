"""The controllers of this package, by name."""

from ..parts import ControllerFactories
from .accounts import token_secrets
from .bootstrap import bootstrap_signer, token_cleaner
from .publisher import root_ca_publisher
from .requests import csr_approver, csr_cleaner, csr_signer
from .unused import unused_token_cleaner

LOOPS: ControllerFactories = {
    "root-ca-certificate-publisher": root_ca_publisher,
    "serviceaccount-token": token_secrets,
    "legacy-serviceaccount-token-cleaner": unused_token_cleaner,
    "certificatesigningrequest-approving": csr_approver,
    "certificatesigningrequest-signing": csr_signer,
    "certificatesigningrequest-cleaner": csr_cleaner,
    "token-cleaner": token_cleaner,
    "bootstrap-signer": bootstrap_signer,
}
