# Needs BuildKit. Build from the repository's root:  docker build -f deploy/Dockerfile -t dunlin .

FROM swift:6.3-bookworm AS build
RUN apt-get update \
    && apt-get install -y --no-install-recommends libsqlite3-dev libyaml-dev libzstd-dev pkg-config zlib1g-dev \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
# Package.swift declares test targets and fails to load without their directories.
COPY Package.swift ./
COPY Sources Sources
COPY deploy/gateway deploy/gateway
COPY Tests Tests
COPY scripts scripts
COPY LICENSE /out/doc/copyright
RUN --mount=type=cache,target=/src/.build \
    bash -c '. scripts/lib/common.sh && build_program' \
    && install -D --strip .build/release/node /out/dunlin \
    && scripts/licenses .build/release/node >/out/doc/third-party-licenses \
    && scripts/dependencies .build/release/node >/out/doc/dependencies

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates libsqlite3-0 libstdc++6 libyaml-0-2 libzstd1 zlib1g \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --system --uid 10001 --no-create-home --shell /usr/sbin/nologin dunlin \
    && install --directory --owner 10001 /var/lib/dunlin /var/lib/dunlin-cluster \
    && ln -s dunlin /usr/local/bin/node
COPY --from=build /out/dunlin /usr/local/bin/dunlin
COPY --chmod=755 deploy/compose/start-node /usr/local/lib/dunlin/start-node
COPY --from=build /out/doc /usr/share/doc/dunlin
# A numeric ID lets an orchestrator verify that the user is not root.
USER 10001
# Sessions and retained messages. Mount a named volume here to keep them when the container is replaced.
ENV DUNLIN_DATA=/var/lib/dunlin
VOLUME /var/lib/dunlin
# Health checks must be reachable from outside the container. Metrics requests need a token.
ENV DUNLIN_CONSOLE_BIND=0.0.0.0
# MQTT (plain, TLS), WebSocket (plain, TLS), gossip, cluster links, and the web console with health checks and metrics.
# The TLS ports open only if a certificate is configured.
EXPOSE 1883/tcp 8883/tcp 8083/tcp 8084/tcp 7946/tcp 7946/udp 7947/tcp 7948/tcp
# Configure the node with flags after the image name, environment variables (DUNLIN_MQTT_PORT) or a mounted --config
# file. Mounted files must be readable by user 10001.
ENTRYPOINT ["/usr/local/bin/dunlin"]
