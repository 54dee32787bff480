"""The reconcilers of CertificateSigningRequests (CSRs), bootstrap tokens and token Secrets."""
