# A three-node cluster whose data survives "down" and "up". See docs/operations/installation.md#docker-compose.
#
#   docker compose -f deploy/docker-compose.yml up -d --wait                 # add --build after updating the source
#   docker compose -f deploy/docker-compose.yml exec node1 dunlin console    # prints a login link for the web console
#   docker compose -f deploy/docker-compose.yml up -d --wait --scale node=2  # adds two nodes
#
# These optional variables can be set in the environment or in deploy/.env:
#
#   FIRST_USER             Requires a login from MQTT clients, and creates this user if the cluster has none.
#   FIRST_PASSWORD         That user's initial password.
#   FIRST_PASSWORD_FILE    A file with that password instead, readable by user 10001.
#   DUNLIN_USERS=true      Requires a login, without creating a user.
#   DUNLIN_CLUSTER_SECRET  Replaces the cluster key that the first start generates.
#
# Nodes with different secrets cannot communicate. When you add, change or remove the secret of a running cluster, run
# "down" before "up". If you use your own cluster key file, delete the DUNLIN_CLUSTER_SECRET line below.
#
# If your running cluster has no service named node1, copy its data BEFORE you run "up" or "down" with this file:
# CHANGELOG.md#moving-data-into-the-named-volumes.
#
# To add settings, passwords, ACLs or certificates, put them in a directory named "dunlin" next to this file and enable
# the lines that start with "#-". Mount the directory, not individual files, or the node will not see files that are
# replaced, for example by "dunlin passwd". The files must be readable by user 10001:
#
#   docker run --rm -it --user 0 -v "$PWD/deploy/dunlin:/etc/dunlin" dunlin passwd /etc/dunlin/passwords alice
#   chown -R 10001 deploy/dunlin
#
# For remote access, configure authentication and then remove 127.0.0.1 from the ports. Docker can make every client
# appear to have a private address, which would allow anonymous access.

x-common: &common
  image: dunlin
  # The image is built with node1. Delete this line to use an image from a registry.
  pull_policy: never
  # The name "node" resolves to every node, for joining and for clients in other containers.
  networks:
    default:
      aliases: [node]
  # This is compose/start-node. The init process reaps its background job.
  entrypoint: ["/usr/local/lib/dunlin/start-node"]
  init: true
  command: ["--join", "node"]
  environment:
    DUNLIN_CLUSTER_SECRET: "${DUNLIN_CLUSTER_SECRET:-}"
    DUNLIN_USERS: "${DUNLIN_USERS:-}"
    FIRST_USER: "${FIRST_USER:-}"
    FIRST_PASSWORD: "${FIRST_PASSWORD:-}"
    #- DUNLIN_CONFIG: /etc/dunlin/dunlin.yaml
  secrets: [first-password]
  healthcheck:
    # The entrypoint creates this file when the replicas are in sync and the first user exists.
    test: ["CMD-SHELL", "test -e /dev/shm/cluster-formed && dunlin status --ready"]
    interval: 5s
    timeout: 5s
    # Allows time to load a large data directory.
    start_period: 5m
  # Allows time for a graceful shutdown. If you raise --drain-time or --drain-notice, raise this by the same amount.
  stop_grace_period: 30s
  restart: unless-stopped

services:
  node1:
    <<: *common
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    hostname: node1
    ports:
      - "127.0.0.1:1883:1883"
      - "127.0.0.1:7948:7948"
      #- - "8883:8883"   # TLS
    volumes:
      - node1:/var/lib/dunlin
      - cluster:/var/lib/dunlin-cluster
      #- - ./dunlin:/etc/dunlin:ro

  node2:
    <<: *common
    hostname: node2
    ports:
      - "127.0.0.1:1884:1883"
      - "127.0.0.1:7949:7948"
      #- - "8884:8883"   # TLS
    volumes:
      - node2:/var/lib/dunlin
      - cluster:/var/lib/dunlin-cluster
      #- - ./dunlin:/etc/dunlin:ro

  node3:
    <<: *common
    hostname: node3
    ports:
      - "127.0.0.1:1885:1883"
      - "127.0.0.1:7950:7948"
      #- - "8885:8883"   # TLS
    volumes:
      - node3:/var/lib/dunlin
      - cluster:/var/lib/dunlin-cluster
      #- - ./dunlin:/etc/dunlin:ro

  # Additional nodes, started by --scale. Their data is in anonymous volumes.
  node:
    <<: *common
    deploy:
      replicas: 0
    # Compose stops these nodes first, so their sessions migrate to nodes with named volumes.
    depends_on:
      node1: {condition: service_healthy}
      node2: {condition: service_healthy}
      node3: {condition: service_healthy}
    ports:
      - "127.0.0.1:1886-1895:1883"
      #- - "8886-8895:8883"   # TLS
    volumes:
      - cluster:/var/lib/dunlin-cluster
      #- - ./dunlin:/etc/dunlin:ro

volumes:
  node1:
  node2:
  node3:
  # Holds the generated cluster key.
  cluster:

secrets:
  first-password:
    file: "${FIRST_PASSWORD_FILE:-/dev/null}"
