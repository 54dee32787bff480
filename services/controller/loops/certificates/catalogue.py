"""The controllers of this package, by name."""

from ..parts import Loops
from .accounts import token_secrets
from .bootstrap import bootstrap_signer, token_cleaner
from .publisher import root_ca_publisher
from .requests import approvals, old_requests, signatures
from .unused import unused_token_cleaner

LOOPS: Loops = {
    "root-ca-certificate-publisher": root_ca_publisher,
    "serviceaccount-token": token_secrets,
    "legacy-serviceaccount-token-cleaner": unused_token_cleaner,
    "certificatesigningrequest-approving": approvals,
    "certificatesigningrequest-signing": signatures,
    "certificatesigningrequest-cleaner": old_requests,
    "token-cleaner": token_cleaner,
    "bootstrap-signer": bootstrap_signer,
}
