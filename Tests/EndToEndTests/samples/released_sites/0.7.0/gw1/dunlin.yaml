# The settings of all hosts; "dunlin config" lists the available keys. After a change, restart the node, and copy
# the change to each other host by running this there: ssh THIS_HOST dunlin invite | dunlin join --force -

# The hosts' own addresses. Change them with "dunlin init --hosts".
join: [10.0.0.1, 10.0.0.2]

# Keep every persistent session on a second host.
replicas: 1

# The secret that admits a node to the cluster and encrypts its traffic.
cluster-key-file: /var/lib/dunlin/cluster.keys

# Clients must log in as a user that "dunlin user add" has created.
users: true

# This host's certificate, for MQTT over TLS.
mqtts-port: 8883
tls-cert: /etc/dunlin/server.pem
tls-key: /etc/dunlin/server.key

# Small TLS records, for devices such as the ESP8266. A few need 512; 16384 takes the least CPU time.
tls-record-size: 1024

# MQTT without TLS, usually on port 1883. It sends passwords unencrypted.
mqtt-port: off

# MQTT over WebSocket, usually on port 8083, and with TLS on 8084.
ws-port: off
wss-port: off

# Batch writes for up to this many milliseconds, to spare flash memory. Acknowledgements wait for them.
write-delay: 250

# No MQTT 5 topic aliases, because Paho Java reuses those of its previous connection.
topic-alias-maximum: 0

# Refuse topics with control characters, which make some subscribers disconnect.
strict-topics: true

# The bridge to a remote broker.
uplink-client-id: site7
uplink-out: plant/#
uplink-password-file: /etc/dunlin/uplink-password
uplink-to: "mqtt://127.0.0.1:1"
uplink-user: site7
uplink-health-topic: site7/health

# Other settings.
virtual-address: 10.0.0.100

# After a failover, give subscribers with clean sessions or QoS 0 the messages that they missed on these topics.
# Leave out commands that must not arrive late.
#failover-replay: ["plant/#"]
