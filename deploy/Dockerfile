# From the root of the repository: docker build -f deploy/Dockerfile -t pybernetes .
ARG BASE=python:3.11-slim

FROM $BASE AS build
COPY . /src
RUN python3 -m pip install --no-cache-dir --root=/installed --constraint=/src/constraints.txt /src

FROM $BASE
COPY --from=build /installed /
COPY deploy/entrypoint.sh /usr/local/bin/entrypoint.sh
ENV PYBERNETES_DATA_DIR=/var/lib/pybernetes
# Pods' overlay mounts cannot be on the container's own overlay.
VOLUME /var/lib/pybernetes
EXPOSE 6443
HEALTHCHECK --interval=5s --start-period=5m CMD ["test", "-e", "/run/ready"]
ENTRYPOINT ["sh", "/usr/local/bin/entrypoint.sh"]
CMD ["up", "--images=always"]
