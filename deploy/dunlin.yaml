# Settings of a Dunlin node: start it with `node --config dunlin.yaml`. All of them are here, with their defaults; remove
# the "#" before what you change. `node config --config dunlin.yaml` shows what comes of it, and docs/configuration.md
# says more about each. Flags (--mqtt-port) and variables (DUNLIN_MQTT_PORT) win over this file.

# Addresses and ports -------------------------------------------------------------------------------------------------

# The address that every listener binds to. Left out: all addresses.
#bind: 192.168.1.10

# The address, and gossip port where it differs, that other nodes reach this one at. Left out: found out.
#advertise: 192.168.1.10:7946

# Ports: a number, 0 for a free one, off for no such listener.
#gossip-port: 7946
#link-port: 7947

# Listeners of MQTT clients: directly on TCP and TLS, and over WebSocket on both. Those with TLS need a certificate and are
# off without one. ---------------------------------------------------------------------------------------------------

#mqtt-port: 1883
#mqtts-port: 8883
#ws-port: 8083
#wss-port: 8084

# The path that WebSocket clients ask for, if not /, and the origins that browsers' pages and apps may have. Left out: all, or
# where nothing authenticates clients apps, and pages on localhost and on private IP addresses.
#ws-path: /mqtt
#ws-origin: [https://example.org]

# Addresses of single listeners. Left out: that of bind.
#mqtt-bind: 127.0.0.1
#mqtts-bind: 192.168.1.10
#ws-bind: 127.0.0.1
#wss-bind: 192.168.1.10

# Who is served without credentials at single listeners: private, everyone or nobody. Left out: as anonymous says.
#mqtt-anonymous: private
#mqtts-anonymous: nobody
#ws-anonymous: private
#wss-anonymous: nobody

# Connections of single listeners at a time.
#mqtt-max-connections: unlimited
#mqtts-max-connections: unlimited
#ws-max-connections: unlimited
#wss-max-connections: unlimited

# Connections come from a proxy and begin with a PROXY protocol header.
#mqtt-proxy-protocol: false
#mqtts-proxy-protocol: false
#ws-proxy-protocol: false
#wss-proxy-protocol: false

# A list of listeners, in place of these four: several of a kind, Unix sockets, mount points. Remove "# " to use it.
# listeners:
#   - port: 1883
#     bind: 127.0.0.1
#   - name: hall2
#     port: 1884
#     mount-point: hall2/
#   - socket: /run/mqtt/dunlin.sock

# TLS -----------------------------------------------------------------------------------------------------------------

# The node's certificate with its chain, and the key. Both or none.
#tls-cert: /etc/dunlin/server.pem
#tls-key: /etc/dunlin/server.key

# Authorities that sign clients' certificates; what is asked of clients: optional or required, none where both are left
# out; and whether the certificate's common name is the user name.
#tls-ca: /etc/dunlin/clients.pem
#tls-client-certificates: required
#tls-user-name: false

# Whether that name is the whole subject, and lists of clients' certificates that are revoked.
#tls-whole-subject: false
#tls-crl: /etc/dunlin/revoked.pem

# 1.2 or 1.3.
#tls-min-version: 1.2

# Cluster -------------------------------------------------------------------------------------------------------------

# The nodes of the cluster, as host or host:port (of gossip): the same list on all of them.
#join: [gateway1, gateway2, gateway3]

# Unique in the cluster. Left out: the host's name.
#name: gateway3

# Keys that protect gossip and links (node key generate), one a line; the same on all nodes. Without them nodes talk to
# private addresses only.
#cluster-key-file: /var/lib/dunlin/cluster.keys

# Certificates for links, in place of the key: the node's own, its key, and the authorities of all nodes and nobody else.
#link-tls-cert: /etc/dunlin/link.pem
#link-tls-key: /etc/dunlin/link.key
#link-tls-ca: /etc/dunlin/cluster-ca.pem

# A label that keeps gossip apart from other clusters'; the same on all nodes.
#gossip-label: plant7

# How fast gossip probes nodes and gives them up: lan, wan or local; the largest UDP payload it sends (1200 for tunnels and
# mobile networks); and whether it compresses what it sends.
#gossip-profile: lan
#gossip-mtu: 1400
#gossip-compress: false

# Over how many seconds a node that stops sends its clients to the others.
#drain-time: 3

# How many seconds before that the probe /readyz says so, for load balancers that look seldom.
#drain-notice: 0

# zstd level of the links to other nodes, 1 to 19, or off.
#link-compression: 1

# Access --------------------------------------------------------------------------------------------------------------

# Users and passwords (node passwd), and rules of who may publish and subscribe to what.
#password-file: /etc/dunlin/passwords
#acl-file: /etc/dunlin/acl

# Hand out a retained message only while the rules let its publisher write to its topic.
#check-retain-source: false

# Whether users of the password file may prove their password by SCRAM-SHA-256.
#scram: true

# JSON Web Tokens: a secret, or public keys, and what is asked of their claims.
#jwt-secret-file: /etc/dunlin/token.secret
#jwt-key-file: [/etc/dunlin/token.pem]
#jwt-user-claim: sub
#jwt-audience: mqtt
#jwt-issuer: https://example.org

# Who is served without credentials: private, everyone or nobody. Left out: nobody where passwords or tokens are set up,
# else private.
#anonymous: private

# Where nothing authenticates clients, serve those from public addresses too.
#allow-public: false

# MQTT ----------------------------------------------------------------------------------------------------------------

# Seconds that a session is kept for a client that is away.
#max-session-expiry: unlimited

# The longest keep alive of an MQTT 5 client, in seconds. Left out: each client's own.
#max-keep-alive: 600

# Refuse MQTT 3 clients with a longer keep alive than that, or none.
#max-keep-alive-mqtt3: false

# What is served: the highest QoS, retained messages, versions of MQTT.
#max-qos: 2
#retain: true
#protocol-version: [3.1, 3.1.1, 5]

# Whether a client may leave its identifier to the node, what that begins with then, and whether user names replace identifiers.
#empty-client-id: true
#client-id-prefix: dunlin-
#user-name-as-client-id: false

# QoS 1 and 2 messages on their way from a client.
#receive-maximum: 1000

# Topic aliases from and to a client; 0 for none.
#topic-alias-maximum: 32
#outbound-topic-aliases: 32

# Response information for MQTT 5 clients that ask for it; %c stands for the client identifier.
#response-information: replies/%c

# Which member of a shared subscription's group gets a message: local, random, round-robin, sticky, hash-client or hash-topic.
#share-strategy: local

# Storage -------------------------------------------------------------------------------------------------------------

# A directory of the node's own, in which sessions and retained messages are kept. Left out: nothing is kept when the node
# stops.
#data: /var/lib/dunlin

# When what is kept must be on the disk: always, before it is acknowledged; within so many milliseconds; or os, when the
# operating system likes.
#sync: always

# For how many milliseconds messages, and their acknowledgements, wait to be written together: 1000 spares an SD card.
#write-delay: 0

# Memory for what waits for a client that is away, where it is kept: the rest is on the disk only.
#queue-memory: 64K

# Copies at other nodes -----------------------------------------------------------------------------------------------

# How many other nodes keep a copy of this node's sessions: 0 to 3; with data it is 1. The same on all nodes.
#replicas: 0

# What the node does while no other one has a whole copy: degrade (go on alone), wait or reject.
#without-replica: degrade

# Where the node is: copies go to nodes elsewhere first.
#zone: hall2

# Limits --------------------------------------------------------------------------------------------------------------

# Connections at a time: in all (left out: as many as the process may open files), and of one client address.
#max-connections: 10000
#max-connections-per-address: unlimited

# Connections that each listener takes in a second: 100, or 100/500 with how many at once after a pause.
#connect-rate: 10000

# A client identifier that connects more often than flap-connects within so many seconds is held off for a while.
#flap-connects: unlimited
#flap-within: 60
#flap-hold-off: 300

# What one client may send in a second: PUBLISH packets, and bytes (64K/1M for instance).
#client-message-rate: unlimited
#client-byte-rate: unlimited

# Seconds until a connection's CONNECT must be complete.
#connect-timeout: 10

# The largest packet from a client, in bytes (K, M and G may be used). The same on all nodes.
#max-packet-size: 1M

# The largest CONNECT, which comes from who is not known yet.
#max-connect-size: 256K

# QoS 1 and 2 messages on their way to a client.
#max-inflight: 1000

# What may wait for one client.
#max-queued-messages: 100000
#max-queued-bytes: 64M

# What becomes of messages for a client whose queue is full: drop-newest, drop-oldest or disconnect.
#queue-full: drop-newest

# QoS 0 messages, too, wait for a client whose session is kept while it is away.
#queue-qos0: false

# Sessions, connected or not.
#max-sessions: 1000000

# Memory above which the node takes in less: a size, a share of what there is, or off.
#memory-mark: 80%

# Topic filters of one client and their bytes, and levels and bytes of a topic.
#max-subscriptions: 100000
#max-subscription-bytes: 16M
#max-topic-levels: 128
#max-topic-length: 65535

# Retained messages.
#max-retained-messages: 1000000
#max-retained-bytes: 1G

# Event loops that share the clients. Left out: one for every two cores.
#shards: 2

# Control -------------------------------------------------------------------------------------------------------------

# The socket through which commands on this host ask the node: a path, a folder that ends in /, or off. Left out: a folder
# of the node's user.
#control-socket: /run/dunlin/

# Probes and metrics by HTTP ------------------------------------------------------------------------------------------

# The port, and the address; left out: that of bind if it is loopback, else 127.0.0.1.
#console-port: 7948
#console-bind: 127.0.0.1

# Who needs no token and no login: loopback, private or nobody. Left out: loopback, or nobody where MQTT clients need a login.
#console-anonymous: loopback

# The file of tokens for others, and users of password-file who may log in: to act, or only to look.
#console-token-file: /etc/dunlin/console.tokens
#console-user: [ann]
#console-viewer: [bob]

# Output --------------------------------------------------------------------------------------------------------------

# trace, debug, info, notice, warning, error or critical.
#log-level: info

# A file for the log, opened again on SIGHUP. Left out: standard error.
#log-file: /var/log/dunlin/dunlin.log

# Seconds between two updates of the $SYS topics; 0 for none.
#sys-interval: 10
