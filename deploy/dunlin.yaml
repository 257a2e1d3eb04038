# Sample configuration for `dunlin --config dunlin.yaml`. Every setting is shown with its default or an example value;
# uncomment the ones that you want to change. Flags (--mqtt-port) and environment variables (DUNLIN_MQTT_PORT) override
# this file. `dunlin config --config dunlin.yaml` prints the effective settings. See docs/reference/configuration.md.

# Addresses and ports -------------------------------------------------------------------------------------------------

# Address to listen on. Default: all addresses.
#bind: 192.168.1.10

# Address and gossip port that other nodes use to reach this node. Default: detected.
#advertise: 192.168.1.10:7946
# The address that keepalived moves between the hosts of a gateway pair.
#virtual-address: 192.168.1.10

# Cluster ports. For any port, 0 picks a free one and off disables the listener.
#gossip-port: 7946
#link-port: 7947

# MQTT listeners ------------------------------------------------------------------------------------------------------

# Ports for TCP, TLS, WebSocket and secure WebSocket. The TLS listeners are off unless tls-cert is set.
#mqtt-port: 1883
#mqtts-port: 8883
#ws-port: 8083
#wss-port: 8084

# WebSocket URL path (/ is always accepted too) and allowed origins. By default, any origin is allowed if clients are
# authenticated; otherwise only apps, and pages on localhost or private IP addresses.
#ws-path: /mqtt
#ws-origin: [https://example.org]

# HTTP proxies whose X-Forwarded-For header gives the address of a WebSocket client. Default: none.
#ws-trusted-proxy: [10.0.0.4]

# Address of each listener. Default: the value of bind; ws-bind follows mqtt-bind, and wss-bind follows mqtts-bind.
# The cluster ports follow mqtt-bind unless they have settings of their own, such as join, advertise or a key.
#mqtt-bind: 127.0.0.1
#mqtts-bind: 192.168.1.10
#ws-bind: 127.0.0.1
#wss-bind: 192.168.1.10

# Anonymous access to each listener: private, everyone or nobody. Default: the value of anonymous.
#mqtt-anonymous: private
#mqtts-anonymous: nobody
#ws-anonymous: private
#wss-anonymous: nobody

# Maximum concurrent connections to each listener.
#mqtt-max-connections: unlimited
#mqtts-max-connections: unlimited
#ws-max-connections: unlimited
#wss-max-connections: unlimited

# Require a PROXY protocol header on every connection.
#mqtt-proxy-protocol: false
#mqtts-proxy-protocol: false
#ws-proxy-protocol: false
#wss-proxy-protocol: false

# A list replaces the four standard listeners. Use it for several listeners of one kind, Unix sockets or mount points.
# listeners:
#   - port: 1883
#     bind: 127.0.0.1
#   - name: hall2
#     port: 1884
#     mount-point: hall2/
#   - socket: /run/mqtt/dunlin.sock

# TLS -----------------------------------------------------------------------------------------------------------------

# Server certificate chain and private key. Set both to enable TLS.
#tls-cert: /etc/dunlin/server.pem
#tls-key: /etc/dunlin/server.key

# Client certificates: the CAs to trust, the policy (none by default, optional or required), and whether to use the
# common name as the user name.
#tls-ca: /etc/dunlin/clients.pem
#tls-client-certificates: required
#tls-user-name: false

# Use the full subject as the user name instead of the common name.
#tls-whole-subject: false

# Revocation lists for client certificates.
#tls-crl: /etc/dunlin/revoked.pem

# Minimum TLS version: 1.2 or 1.3.
#tls-min-version: 1.2

# Maximum size of a TLS record sent to clients. Small devices need 1024 or 512.
#tls-record-size: 16384

# Cluster -------------------------------------------------------------------------------------------------------------

# Cluster nodes, as host or host:gossip-port. Use the same list on every node.
#join: [gateway1, gateway2, gateway3]

# Node name, unique within the cluster. Default: the name stored in the data directory, or the host name.
#name: gateway3

# Keys that encrypt gossip and cluster links, one per line (dunlin key generate). Use the same keys on every node.
# Without keys, nodes communicate only over private addresses.
#cluster-key-file: /var/lib/dunlin/cluster.keys

# Instead of cluster-key-file: a secret of at least 16 bytes (dunlin key generate), usually in DUNLIN_CLUSTER_SECRET.
# cluster-secret: SECRET

# Open the cluster ports without a key although clients have logins or an ACL. Any private host can then bypass both.
#unprotected-cluster: false

# Secure cluster links with certificates instead of the cluster key. The CA must sign only node certificates.
#link-tls-cert: /etc/dunlin/link.pem
#link-tls-key: /etc/dunlin/link.key
#link-tls-ca: /etc/dunlin/cluster-ca.pem

# Gossip with a different label is dropped. Use the same label on every node.
#gossip-label: plant7

# Gossip: failure detection profile (lan, wan or local), maximum UDP payload (use 1200 for tunnels and mobile networks)
# and compression.
#gossip-profile: lan
#gossip-mtu: 1400
#gossip-compress: false

# Seconds over which a stopping node redirects its clients to other nodes.
#drain-time: 3

# Seconds for which a stopping node returns 503 from /readyz while still accepting connections.
#drain-notice: 0

# zstd compression level for cluster links: 1 to 19, or off.
#link-compression: 1

# Authentication and authorization ------------------------------------------------------------------------------------

# Users and roles shared by all nodes (dunlin user, dunlin role). Requires data, and in a cluster a key or link
# certificates.
#users: false

# Password file (dunlin passwd) and access control list. Default: none.
#password-file: /etc/dunlin/passwords
#acl-file: /etc/dunlin/acl

# Deliver a retained message only if the ACL still lets its publisher write to the topic.
#check-retain-source: false

# Allow SCRAM-SHA-256 authentication for directory users and users in the password file.
#scram: true

# JSON Web Tokens: HMAC secret, public keys, the claim with the user name, and the required audience and issuer.
# Without jwt-audience, tokens that have an audience are refused.
#jwt-secret-file: /etc/dunlin/token.secret
#jwt-key-file: [/etc/dunlin/token.pem]
#jwt-user-claim: sub
#jwt-audience: mqtt
#jwt-issuer: https://example.org

# JWKS URL with further public keys, and the seconds between requests to it. Requires jwt-audience.
#jwt-key-url: https://example.org/.well-known/jwks.json
#jwt-key-refresh: 300

# HTTP service that checks logins, topics and (go-auth formats only) superusers. The format is emqx (default), go-auth,
# go-auth-json, go-auth-text or rabbitmq.
#auth-url: https://auth.example.org/login
#auth-acl-url: https://auth.example.org/acl
#auth-superuser-url: https://auth.example.org/superuser
#auth-format: go-auth

# Headers to send to the service, and seconds to cache its publish decisions.
#auth-header-file: /etc/dunlin/auth-headers
#auth-cache: 60
#auth-login-cache: 0

# CA certificates (default: those of the system) and timeout in seconds, for the service and jwt-key-url.
#auth-tls-ca: /etc/dunlin/auth-ca.pem
#auth-timeout: 5

# Clients allowed without credentials: private (those at private addresses), everyone or nobody. Default: nobody if
# authentication is configured, otherwise private.
#anonymous: private

# Accept clients from public addresses even if no authentication is configured.
#allow-public: false

# MQTT ----------------------------------------------------------------------------------------------------------------

# Maximum time to keep an offline client's session, in seconds.
#max-session-expiry: unlimited

# Maximum keep alive interval for MQTT 5 clients, in seconds. Default: no limit.
#max-keep-alive: 600

# Refuse MQTT 3 clients whose keep alive is 0 or exceeds max-keep-alive.
#max-keep-alive-mqtt3: false

# Features that clients may use: highest QoS, retained messages and MQTT versions.
#max-qos: 2
#retain: true
#protocol-version: [3.1, 3.1.1, 5]

# Retain the last Sparkplug NBIRTH and DBIRTH under $sparkplug/certificates.
#sparkplug-aware: false

# Refuse messages and wills whose topic has a control character, which makes some subscribers disconnect.
#strict-topics: true

# Expiry intervals for messages that have none. The first matching filter applies. Default: none.
#message-expiry: ["commands/#=5m"]

# Topics whose messages get user properties with the arrival time, client ID and user name. Default: none.
#stamp: ["plant/#"]

# Client IDs: whether to accept an empty ID and assign one, the prefix of assigned IDs, and whether to replace each
# client's ID with its user name.
#empty-client-id: true
#client-id-prefix: dunlin-
#user-name-as-client-id: false

# Maximum QoS 1 and 2 messages in flight from each client.
#receive-maximum: 1000

# Maximum inbound and outbound topic aliases per connection; 0 disables them.
#topic-alias-maximum: 32
#outbound-topic-aliases: 32

# Response Information for MQTT 5 clients that request it; %c is replaced by the client ID. Default: none.
#response-information: replies/%c

# How a shared subscription selects a member: local, random, round-robin, sticky, hash-client or hash-topic.
#share-strategy: local

# Storage -------------------------------------------------------------------------------------------------------------

# Directory for persistent sessions and retained messages, or off to keep them only in memory. Default:
# $XDG_STATE_HOME/dunlin/NAME. The systemd unit and the container image set DUNLIN_DATA, which overrides this; see
# docs/operations/installation.md#data-directory.
#data: /var/lib/dunlin

# When to flush writes to disk: always (before acknowledging), an interval in milliseconds, or os (left to the operating
# system).
#sync: always

# Milliseconds to batch writes, which also delays acknowledgements. Use 1000 to reduce wear on an SD card.
#write-delay: 0

# Memory for each offline client's queue; further messages are kept only on disk.
#queue-memory: 64K

# Seconds for which the disk must be full or failing before MQTT 5 messages are refused instead of delayed.
#refusal-delay: 20

# Replication ---------------------------------------------------------------------------------------------------------

# Number of nodes that replicate this node's sessions, 0 to 3. Use the same value on every node. Default: 1, or 0 if
# data is off and join is not set.
#replicas: 1

# How to handle messages while no replica is in sync: degrade (acknowledge them anyway), wait or reject.
#without-replica: degrade

# Failure domain, such as a rack or building. Replicas are placed in other zones if possible.
#zone: hall2

# Seconds before the wills of an unreachable node's clients are published. auto: 1.5 times the keep alive, 60 to 600.
#failover-will-delay: auto

# Topics whose messages are replayed to subscribers that lose their connection in a failover, within limits of seconds and bytes.
#failover-replay: ["plant/#"]
#failover-replay-time: 120
#failover-replay-bytes: 16777216

# Bridges -------------------------------------------------------------------------------------------------------------

# A bridge named uplink: the remote broker's URLs, tried in order, and the client ID to use there.
#uplink-to: [mqtts://hq.example.org]
#uplink-client-id: gateway-7

# Topics to send and to receive, and the prefix that they have at the remote broker.
#uplink-out: [plant/#]
#uplink-in: [commands/#]
#uplink-prefix: site7/

# The delay that the uplink may add to save bytes, and topics to send without it.
#uplink-batch-time: 0
#uplink-urgent: [alarms/#]

# The uplink's keep alive, and whether it is compressed if the remote broker is a Dunlin node.
#uplink-keep-alive: 60
#uplink-compression: true

# Remote topics for the cluster's health, and for whether the uplink is connected.
#uplink-health-topic: site7/health
#uplink-state-topic: site7/online

# Credentials for the remote broker.
#uplink-user: gateway-7
#uplink-password-file: /etc/dunlin/uplink-password

# CA certificates for verifying the remote broker (default: those of the system), and a client certificate.
#uplink-tls-ca: /etc/dunlin/uplink-ca.pem
#uplink-tls-cert: /etc/dunlin/uplink.pem
#uplink-tls-key: /etc/dunlin/uplink.key

# Use this form for several bridges or further options. See docs/reference/bridges.md.
# bridges:
#   alarms:
#     to: mqtts://hq.example.org
#     client-id: gateway-7-alarms
#     out:
#       - {topics: alarms/#, as: site7/alarms/#}
#     queue-size: 64M

# Limits --------------------------------------------------------------------------------------------------------------

# Maximum concurrent connections in total (default: based on the open file limit) and from one IP address.
#max-connections: 10000
#max-connections-per-address: unlimited

# Maximum new connections per second on each listener, as a rate (100) or a rate and burst size (100/500).
#connect-rate: 10000

# Ban a client ID for flap-hold-off seconds if it connects more than flap-connects times in flap-within seconds.
#flap-connects: unlimited
#flap-within: 60
#flap-hold-off: 300

# Maximum PUBLISH packets and bytes per second from each client, as a rate or a rate and burst size (64K/1M).
#client-message-rate: unlimited
#client-byte-rate: unlimited

# Seconds allowed for a new connection to send a complete CONNECT packet.
#connect-timeout: 10

# Maximum size of a packet from a client. Use the same value on every node. Sizes accept K, M and G.
#max-packet-size: 4M

# Maximum size of a CONNECT packet, which is read before the client is authenticated.
#max-connect-size: 256K

# Maximum QoS 1 and 2 messages in flight to each client.
#max-inflight: 1000

# Queue limits for each client. Unless they are set, stored queues follow the free disk space.
#max-queued-messages: 100000
#max-queued-bytes: 64M

# Action to take when a client's queue is full: drop-newest, drop-oldest, disconnect or reject.
#queue-full: drop-newest

# Queue QoS 0 messages for offline clients with persistent sessions.
#queue-qos0: false

# Maximum number of sessions, including those of offline clients.
#max-sessions: 1000000

# Memory high-water mark: a size, a percentage or off. Near it, the node limits queues and refuses new clients.
#memory-mark: 80%

# Limits on the number and total size of each client's subscriptions, and on the levels and length of a topic.
#max-subscriptions: 100000
#max-subscription-bytes: 16M
#max-topic-levels: 128
#max-topic-length: 65535

# Limits on the number and total size of retained messages.
#max-retained-messages: 1000000
#max-retained-bytes: 1G

# Number of event loops that serve clients. Default: one per two cores.
#shards: 2

# Admin commands ------------------------------------------------------------------------------------------------------

# Unix socket for admin commands: a path, a directory ending in /, or off. Default: the user's runtime directory.
#control-socket: /run/dunlin/

# Web console, API and metrics ----------------------------------------------------------------------------------------

# HTTP port and address. Default address: the value of bind if it is a loopback address, otherwise 127.0.0.1.
#console-port: 7948
#console-bind: 127.0.0.1

# Clients allowed without credentials: loopback, private or nobody.
#console-anonymous: nobody

# API tokens, and users with full access (console-user) or read-only access (console-viewer).
#console-token-file: /etc/dunlin/console.tokens
#console-user: [ann]
#console-viewer: [bob]

# Logging and statistics ----------------------------------------------------------------------------------------------

# Minimum severity to log: trace, debug, info, notice, warning, error or critical.
#log-level: info

# Format of log lines: text or json.
#log-format: text

# Log file, reopened on SIGHUP. Default: standard error.
#log-file: /var/log/dunlin/dunlin.log

# Seconds between $SYS topic updates; 0 disables them.
#sys-interval: 10

# Publish client connect and disconnect events under $SYS/clients.
#client-events: false
