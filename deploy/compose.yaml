# Three control-plane machines. `docker compose up` writes ./kubeconfig.
name: pybernetes

x-server: &server
  image: pybernetes
  pull_policy: never
  privileged: true # pods need their own namespaces, mounts and cgroups
  cgroup: private
  restart: unless-stopped
  stop_grace_period: 1m
  tmpfs: [/run]

x-joining: &joining
  <<: *server
  command: [join, 172.30.99.11, --control-plane, --token-file=/join/token]
  # Not `service_healthy`: after a restart, server-1 needs a second server for its quorum.
  depends_on: [server-1]

services:
  server-1:
    <<: *server
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      args: [BASE]
    hostname: server-1
    command: [up, --multi-machine]
    environment:
      TOKEN_OUTPUT: /join/token
      KUBECONFIG_OUTPUT: /output/kubeconfig
    volumes: [server-1:/var/lib/pybernetes, join:/join, .:/output]
    ports: ["127.0.0.1:6443:6443"]
    networks: {default: {ipv4_address: 172.30.99.11}}
  server-2:
    <<: *joining
    hostname: server-2
    volumes: [server-2:/var/lib/pybernetes, join:/join:ro]
    ports: ["127.0.0.1:7443:6443"]
    networks: {default: {ipv4_address: 172.30.99.12}}
  server-3:
    <<: *joining
    hostname: server-3
    volumes: [server-3:/var/lib/pybernetes, join:/join:ro]
    ports: ["127.0.0.1:8443:6443"]
    networks: {default: {ipv4_address: 172.30.99.13}}

# A machine's address is in its certificates and in the store's membership, so it must not change.
networks:
  default:
    ipam:
      config: [{subnet: 172.30.99.0/24}]

volumes:
  server-1:
  server-2:
  server-3:
  join:
