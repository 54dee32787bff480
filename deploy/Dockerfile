# From the root of the repository: docker build -f deploy/Dockerfile -t pybernetes .
ARG BASE=python:3.14-slim
FROM $BASE
ARG PIP_BREAK_SYSTEM_PACKAGES=1

# modprobe loads br_netfilter. Without it the image works if the host has loaded that module.
RUN command -v modprobe || { \
        apt-get -o Acquire::Retries=0 -o Acquire::http::Timeout=10 update \
        && apt-get install -y --no-install-recommends kmod && rm -rf /var/lib/apt/lists/*; \
    } || echo "cannot install kmod; continuing without modprobe"

# The dependencies come first, so that their layer stays cached when only the code changes.
# host-ca.pem is optional: `pybernetes up --in-docker` passes $SSL_CERT_FILE under that name.
# packaging is not pinned: a distribution's pip comes with a copy that it cannot uninstall.
COPY pyproject.toml constraints.txt host-ca.pe[m] /src/
RUN cd /src && if [ -e host-ca.pem ]; then \
        export PIP_CERT=/src/pip-ca.pem; \
        { cat /etc/ssl/certs/ca-certificates.crt; cat host-ca.pem; } >"$PIP_CERT"; \
    fi \
    && python3 -c 'import tomllib; \
        print(*tomllib.load(open("pyproject.toml", "rb"))["project"]["dependencies"], sep="\n")' \
        >requirements.txt \
    && sed -i /^packaging==/d constraints.txt \
    && python3 -m pip install --no-cache-dir --constraint=constraints.txt -r requirements.txt

# `pybernetes up --in-docker` passes a wheel of the installed package.
ARG PACKAGE=/src
COPY . /src
RUN python3 -m pip install --no-cache-dir --no-deps "$PACKAGE"
COPY deploy/entrypoint.sh /usr/local/bin/entrypoint.sh
ENV PYBERNETES_DATA_DIR=/var/lib/pybernetes PYBERNETES_IMAGE_STORE=private
# Pods' overlay mounts cannot be on the container's own overlay.
VOLUME /var/lib/pybernetes
EXPOSE 6443
HEALTHCHECK --interval=5s --start-period=5m CMD ["test", "-e", "/run/ready"]
ENTRYPOINT ["sh", "/usr/local/bin/entrypoint.sh"]
CMD ["up", "--images=always"]
