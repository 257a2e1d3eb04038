# Build from the repository's root:  docker build -f deploy/Dockerfile -t dunlin .

FROM swift:6.3-bookworm AS build
RUN apt-get update \
    && apt-get install -y --no-install-recommends libsqlite3-dev libyaml-dev libzstd-dev pkg-config \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
# The manifest names the test targets: without their folders the package does not load.
COPY Package.swift ./
COPY Sources Sources
COPY Tests Tests
RUN --mount=type=cache,target=/src/.build \
    swift build --configuration release --product node --static-swift-stdlib -debug-info-format none \
        -Xlinker --no-export-dynamic \
    && install -D --strip .build/release/node /out/node

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends libsqlite3-0 libstdc++6 libyaml-0-2 libzstd1 \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --system --uid 10001 --no-create-home --shell /usr/sbin/nologin dunlin \
    && install --directory --owner 10001 /var/lib/dunlin
COPY --from=build /out/node /usr/local/bin/node
# By number, so that an orchestrator can see that it is not root.
USER 10001
# Sessions and retained messages. Without a volume of its own they are kept for as long as the container is.
ENV DUNLIN_DATA=/var/lib/dunlin
VOLUME /var/lib/dunlin
# Probes must reach the port from outside. Metrics are for programs in the container, and for others with a token.
ENV DUNLIN_CONSOLE_BIND=0.0.0.0
# MQTT (plain, TLS), MQTT over WebSocket (plain, TLS), gossip, links, probes and metrics. The two with TLS open with a
# certificate only.
EXPOSE 1883/tcp 8883/tcp 8083/tcp 8084/tcp 7946/tcp 7946/udp 7947/tcp 7948/tcp
# Settings come from flags behind the image's name, from variables (DUNLIN_MQTT_PORT), or from a mounted file that
# --config names. Files that they name must be readable for user 10001.
ENTRYPOINT ["/usr/local/bin/node"]
