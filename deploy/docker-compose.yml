# A three-node cluster:
#
#   docker build -f deploy/Dockerfile -t dunlin .
#   docker compose -f deploy/docker-compose.yml up -d
#   docker compose -f deploy/docker-compose.yml up -d --scale node=5
#
# Nodes join by the service name, which resolves to all of its containers. Each node skips its own address.
#
# To add settings, passwords, ACLs or certificates, put them in a directory named "dunlin" next to this file and enable
# the lines that start with "#-". Mount the directory, not individual files, or the node will not see files that are
# replaced, for example by "node passwd". The files must be readable by user 10001:
#
#   docker run --rm -it --user 0 -v "$PWD/deploy/dunlin:/etc/dunlin" dunlin passwd /etc/dunlin/passwords alice
#   chown -R 10001 deploy/dunlin
services:
  node:
    image: dunlin
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    command: ["--join", "node"]
    #- command: ["--join", "node", "--config", "/etc/dunlin/dunlin.yaml"]   # replaces the line above
    #- volumes: ["./dunlin:/etc/dunlin:ro"]
    # Each node is published on one of these host ports, and any of them reaches the whole cluster. For remote access,
    # configure authentication and then remove the address. Docker can make every client appear to have a private
    # address, which would allow anonymous access.
    ports:
      - "127.0.0.1:1883-1892:1883"
      #- - "8883-8892:8883"   # TLS
    deploy:
      replicas: 3
    # Allows time for a graceful shutdown. If you raise --drain-time or --drain-notice, raise this by the same amount.
    stop_grace_period: 30s
    restart: unless-stopped
