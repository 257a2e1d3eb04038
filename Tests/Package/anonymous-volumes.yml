# The Compose file of release 0.2.0, from which scripts/test-containers upgrades.
services:
  node:
    image: dunlin
    command: ["--join", "node"]
    ports:
      - "127.0.0.1:1883-1892:1883"
    deploy:
      replicas: 3
    stop_grace_period: 30s
    restart: unless-stopped
