# Five nodes on a private network, with TLS. docs/operations/containers.md#compose says how to start and reach them.
name: raftdeck

x-node: &node
  image: raftdeck
  pull_policy: never
  restart: unless-stopped
  # Running jobs have 10 s to finish, and the node needs a few more to give the others back.
  stop_grace_period: 20s
  mem_limit: ${RAFTDECK_MEMORY:-2g}
  cap_drop: [ALL]
  read_only: true
  working_dir: /tmp
  depends_on:
    certificates: { condition: service_completed_successfully }

services:
  # The command line, which may write certificates and backups: `docker compose run --rm admin cert renew`.
  admin:
    <<: *node
    profiles: [admin]
    restart: "no"
    depends_on: {}
    healthcheck: { disable: true }
    entrypoint: [raftdeck]
    working_dir: /backups
    volumes: ["./cluster.toml:/etc/raftdeck/cluster.toml:ro", "certificates:/etc/raftdeck/certs", "backups:/backups"]

  # Makes the certificates that are missing, and ends.
  certificates:
    <<: *node
    restart: "no"
    depends_on: {}
    entrypoint: [raftdeck, cert, all]
    volumes: ["./cluster.toml:/etc/raftdeck/cluster.toml:ro", "certificates:/etc/raftdeck/certs"]

  # Runs handlers apart from the nodes, and has none of their keys. See docs/operations/containers.md#workers-with-compose.
  worker:
    <<: *node
    profiles: [worker]
    command: [worker]
    healthcheck: { disable: true }
    environment: { RAFTDECK_TOKEN: "${RAFTDECK_WORKER_TOKEN:-}" }
    volumes: ["./cluster.toml:/etc/raftdeck/cluster.toml:ro", "${RAFTDECK_WORKER_CA:-./ca.crt}:/etc/raftdeck/certs/ca.crt:ro"]

  n1:
    <<: *node
    # This builds the image of all services. Several builds of one image would race for its name.
    build: { context: ../.., dockerfile: config/container/Dockerfile }
    environment: { RAFTDECK_NODE: n1 }
    ports: ["127.0.0.1:7101:7101", "127.0.0.1:7301:7301"]
    volumes: ["./cluster.toml:/etc/raftdeck/cluster.toml:ro", "certificates:/etc/raftdeck/certs:ro", "n1:/data"]

  n2:
    <<: *node
    environment: { RAFTDECK_NODE: n2 }
    ports: ["127.0.0.1:7102:7102", "127.0.0.1:7302:7301"]
    volumes: ["./cluster.toml:/etc/raftdeck/cluster.toml:ro", "certificates:/etc/raftdeck/certs:ro", "n2:/data"]

  n3:
    <<: *node
    environment: { RAFTDECK_NODE: n3 }
    ports: ["127.0.0.1:7103:7103", "127.0.0.1:7303:7301"]
    volumes: ["./cluster.toml:/etc/raftdeck/cluster.toml:ro", "certificates:/etc/raftdeck/certs:ro", "n3:/data"]

  n4:
    <<: *node
    environment: { RAFTDECK_NODE: n4 }
    ports: ["127.0.0.1:7104:7104", "127.0.0.1:7304:7301"]
    volumes: ["./cluster.toml:/etc/raftdeck/cluster.toml:ro", "certificates:/etc/raftdeck/certs:ro", "n4:/data"]

  n5:
    <<: *node
    environment: { RAFTDECK_NODE: n5 }
    ports: ["127.0.0.1:7105:7105", "127.0.0.1:7305:7301"]
    volumes: ["./cluster.toml:/etc/raftdeck/cluster.toml:ro", "certificates:/etc/raftdeck/certs:ro", "n5:/data"]

volumes:
  backups:
  certificates:
  n1:
  n2:
  n3:
  n4:
  n5:
