/// What is known of an option of mosquitto 1.6 to 2.1. `docs/from-mosquitto.md` has a row for each; a test compares the two.
enum MosquittoOption {
    /// What a line is about.
    enum Scope {
        case broker
        /// The listener above it.
        case listener
        /// The listener with `per_listener_settings`, else all of them.
        case security
    }

    enum Form {
        case toggle, number, text
    }

    case translated(Scope, Form)
    /// It has no counterpart: why, and what to do.
    case dropped(String)
    /// The same where only `true` has none.
    case droppedIfOn(String)
    /// The same for one that keeps clients out. Without it a listener would be open to more of them, so it stays closed.
    case guarding(Scope, String)
    /// It belongs to the bridge or plugin above it.
    case detail(of: String)

    /// Nil for an unknown name.
    init?(_ name: String) {
        if let known = Self.byName[name] {
            self = known
        } else if name.hasPrefix("bridge_") {
            self = .detail(of: "bridge")
        } else if name.hasPrefix("auth_opt_") || name.hasPrefix("plugin_opt_") {
            self = .detail(of: "plugin")
        } else {
            return nil
        }
    }

    /// Earlier names of options.
    static let renamed = ["maximum_qos": "max_qos", "retained_persistence": "persistence", "auth_plugin": "plugin"]

    static let byName = Dictionary(
        uniqueKeysWithValues: (Self.counterparts + Self.others).flatMap { names, option in
            names.split(separator: " ").map { (String($0), option) }
        }
    )

    private static let counterparts: [(String, MosquittoOption)] = [
        ("per_listener_settings check_retain_source retain_available", .translated(.broker, .toggle)),
        ("persistence queue_qos0_messages", .translated(.broker, .toggle)),
        ("max_inflight_messages max_queued_messages max_queued_bytes", .translated(.broker, .number)),
        ("max_keepalive max_packet_size message_size_limit sys_interval", .translated(.broker, .number)),
        ("global_max_connections max_topic_alias max_topic_alias_broker", .translated(.broker, .number)),
        ("persistence_location persistent_client_expiration log_dest log_type", .translated(.broker, .text)),
        ("listener port max_connections max_qos enable_proxy_protocol", .translated(.listener, .number)),
        ("bind_address socket_domain protocol mount_point websockets_origin", .translated(.listener, .text)),
        ("accept_protocol_versions listener_auto_id_prefix", .translated(.listener, .text)),
        ("certfile keyfile cafile capath crlfile tls_version", .translated(.listener, .text)),
        ("require_certificate use_identity_as_username use_subject_as_username", .translated(.listener, .toggle)),
        ("use_username_as_clientid listener_allow_anonymous", .translated(.listener, .toggle)),
        ("allow_anonymous allow_zero_length_clientid", .translated(.security, .toggle)),
        ("password_file acl_file auto_id_prefix", .translated(.security, .text)),
    ]

    private static let plugins =
        "there are no plugins; put users and rules into password-file and acl-file, or use tokens"

    private static let others: [(String, MosquittoOption)] = [
        ("plugin", .guarding(.security, Self.plugins)),
        ("global_plugin", .guarding(.broker, Self.plugins)),
        ("plugin_use", .guarding(.listener, Self.plugins)),
        ("plugin_load auth_plugin_deny_special_chars", .detail(of: "plugin")),
        ("psk_hint", .guarding(.listener, "TLS with pre-shared keys is not served; use a certificate and passwords")),
        ("psk_file", .dropped("TLS with pre-shared keys is not served; give these clients passwords")),
        ("bind_interface", .guarding(.listener, "listeners bind to addresses; set bind to that of the interface")),
        ("clientid_prefixes", .guarding(.broker, "identifiers keep no client out here; use password-file")),
        ("tls_engine", .guarding(.listener, "there are no OpenSSL engines; tls-key takes a file in PEM")),
        ("tls_keyform tls_engine_kpass_sha1", .dropped("tls-key takes a file in PEM, without a passphrase")),
        ("proxy_protocol_v2_require_tls", .droppedIfOn("that is not checked; have the proxy take TLS only")),
        ("disable_client_cert_date_checks", .droppedIfOn("expired certificates are refused; renew them")),
        ("ciphers ciphers_tls1.3", .dropped("ciphers cannot be chosen; tls-min-version 1.3 leaves the strongest")),
        ("dhparamfile", .dropped("not needed: keys are exchanged by elliptic curves")),
        (
            "connection",
            .dropped("a node opens no bridges; keep a mosquitto for this one, with a second bridge to the node")
        ),
        ("address addresses topic cleansession clientid username password", .detail(of: "bridge")),
        ("local_cleansession local_clientid local_username local_password", .detail(of: "bridge")),
        ("remote_clientid remote_username remote_password idle_timeout keepalive_interval", .detail(of: "bridge")),
        ("notifications notifications_local_only notification_topic restart_timeout", .detail(of: "bridge")),
        ("round_robin start_type threshold try_private", .detail(of: "bridge")),
        ("pid_file", .dropped("not needed: a node stays in the foreground, so systemd or Docker know its process")),
        ("user", .dropped("a node runs as whoever starts it; its systemd unit has the user dunlin")),
        ("include_dir", .dropped("mosquitto ignores it in a file that is included itself")),
        ("autosave_interval autosave_on_changes", .dropped("not needed: changes are written as they come; see sync")),
        ("persistence_file", .dropped("the database is always dunlin.db, in the folder of data")),
        (
            "memory_limit",
            .dropped("memory-mark limits the whole process, not its heap; by default to 80% of what there is")
        ),
        (
            "max_inflight_bytes",
            .dropped("max-inflight limits the number of these messages, max-queued-bytes all bytes")
        ),
        ("global_max_clients", .dropped("max-sessions limits kept sessions, but refuses nobody; see max-connections")),
        ("set_tcp_nodelay", .dropped("not needed: it is always on, and packets are collected before they are written")),
        (
            "upgrade_outgoing_qos",
            .droppedIfOn("messages keep their QoS; queue-qos0 keeps those of QoS 0 for absent clients")
        ),
        ("allow_duplicate_messages", .droppedIfOn("a client gets a message once, however many of its filters match")),
        ("retry_interval store_clean_interval retain_expiry_interval", .dropped("not needed")),
        (
            "connection_messages",
            .droppedIfOn("the console and \"node clients\" show clients; log-level debug logs them")
        ),
        ("log_timestamp log_timestamp_format", .dropped("each line of the log begins with the time, by ISO 8601")),
        ("log_facility", .dropped("set SyslogFacility= in the systemd unit")),
        ("websockets_log_level", .dropped("log-level is for WebSocket too")),
        ("websockets_headers_size packet_buffer_size", .dropped("not needed: buffers have no setting")),
        ("http_dir", .dropped("a node serves no files; use a web server such as nginx")),
        ("enable_control_api", .droppedIfOn("there are no $CONTROL topics; the HTTP API is at console-port")),
    ]
}
