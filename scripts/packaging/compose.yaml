# A cluster of three nodes on one machine, with TLS between them. docs/operating/install.md explains it.
#
#   PONTOON_PASSWORD=... docker compose --file scripts/packaging/compose.yaml up --detach --wait

name: pontoon

x-node: &node
  image: pontoon:local
  pull_policy: never
  # As process 1, a node that is still starting would ignore SIGTERM.
  init: true
  # A decommissioned node exits with status 0, and must stay stopped.
  restart: on-failure
  stop_grace_period: 60s
  # A node sizes its caches by this limit.
  mem_limit: 2g
  ulimits:
    nofile: 65536
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-further-node: &further-node
  <<: *node
  # n1's certificate lets the node ask for its join token. That gives it nothing that a member lacks.
  entrypoint: [pontoon-join, /var/lib/pontoon, /mnt/n1/certs, "n1:26257"]
  # Not `service_healthy`: after a restart, n1 needs a second node to become healthy.
  depends_on: [n1]

services:
  n1:
    <<: *node
    build:
      context: ../..
      dockerfile: scripts/packaging/Dockerfile
    command: [start, --config, /etc/pontoon/pontoon.toml, --advertise-rpc, "n1:26257"]
    environment:
      # The first password of the role postgres.
      PONTOON_PASSWORD: ${PONTOON_PASSWORD:-}
    volumes: ["n1:/var/lib/pontoon", "backups:/var/backups/pontoon"]
    ports: ["127.0.0.1:5432:5432", "127.0.0.1:8080:8080"]

  n2:
    <<: *further-node
    command: [--config, /etc/pontoon/pontoon.toml, --advertise-rpc, "n2:26257"]
    volumes: ["n2:/var/lib/pontoon", "backups:/var/backups/pontoon", "n1:/mnt/n1:ro"]
    ports: ["127.0.0.1:5433:5432", "127.0.0.1:8081:8080"]

  n3:
    <<: *further-node
    command: [--config, /etc/pontoon/pontoon.toml, --advertise-rpc, "n3:26257"]
    volumes: ["n3:/var/lib/pontoon", "backups:/var/backups/pontoon", "n1:/mnt/n1:ro"]
    ports: ["127.0.0.1:5434:5432", "127.0.0.1:8082:8080"]

volumes:
  n1:
  n2:
  n3:
  backups:
