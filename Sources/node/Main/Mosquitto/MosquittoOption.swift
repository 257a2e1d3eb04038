import Support

/// How an option of mosquitto 1.6 to 2.1 is converted. `docs/reference/mosquitto-options.md` has a row for each, and a
/// test compares the two.
enum MosquittoOption {
    /// What an option applies to.
    enum Scope {
        case broker
        /// The option applies to the listener above it.
        case listener
        /// The option applies to its own listener with `per_listener_settings`, and otherwise to all listeners.
        case security
        /// The option applies to the `connection` above it in the same file.
        case bridge
    }

    enum Form {
        case toggle, number, text
    }

    case translated(Scope, Form)
    /// The option has no equivalent. The text gives the reason and advice.
    case dropped(String)
    /// Like `dropped`, but only if the value is `true`.
    case droppedIfOn(String)
    /// The option restricts access and has no equivalent. Its listeners are disabled, because they would otherwise
    /// admit more clients.
    case guarding(Scope, String)
    /// The option belongs to the plugin above it.
    case detail(of: String)

    /// Nil for an unknown name.
    init?(_ name: String) {
        if let known = Self.byName[name] {
            self = known
        } else if name.hasPrefix("bridge_") {
            self = .dropped("ignored: this bridge option is not supported")
        } else if name.hasPrefix("auth_opt_") || name.hasPrefix("plugin_opt_") {
            self = .detail(of: "plugin")
        } else {
            return nil
        }
    }

    /// Earlier names of options.
    static let renamed: [String: String] = [
        "maximum_qos": "max_qos", "retained_persistence": "persistence", "auth_plugin": "plugin",
        "addresses": "address", "clientid": "remote_clientid", "username": "remote_username",
        "password": "remote_password",
    ]

    static let byName = Dictionary(
        uniqueKeysWithValues: (Self.counterparts + Self.bridges + Self.others).flatMap { names, option in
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
        ("bind_interface accept_protocol_versions listener_auto_id_prefix", .translated(.listener, .text)),
        ("certfile keyfile cafile capath crlfile tls_version", .translated(.listener, .text)),
        ("require_certificate use_identity_as_username use_subject_as_username", .translated(.listener, .toggle)),
        ("use_username_as_clientid listener_allow_anonymous", .translated(.listener, .toggle)),
        ("allow_anonymous allow_zero_length_clientid", .translated(.security, .toggle)),
        ("password_file acl_file auto_id_prefix", .translated(.security, .text)),
    ]

    private static let bridges: [(String, MosquittoOption)] = [
        ("connection address topic remote_clientid remote_username remote_password", .translated(.bridge, .text)),
        ("notification_topic start_type bridge_protocol_version bridge_bind_address", .translated(.bridge, .text)),
        ("bridge_cafile bridge_capath bridge_certfile bridge_keyfile", .translated(.bridge, .text)),
        ("bridge_alpn bridge_psk", .translated(.bridge, .text)),
        ("cleansession local_cleansession notifications notifications_local_only", .translated(.bridge, .toggle)),
        ("try_private bridge_outgoing_retain bridge_insecure bridge_tls_use_os_certs", .translated(.bridge, .toggle)),
        ("keepalive_interval restart_timeout", .translated(.bridge, .number)),
        ("bridge_session_expiry_interval bridge_max_packet_size", .translated(.bridge, .number)),
        (
            "local_username",
            .dropped("this user's ACL no longer applies to the bridge; check that its rules allow only intended topics")
        ),
        ("local_password", .dropped("not needed: a bridge does not log in locally")),
        ("local_clientid", .translated(.bridge, .text)),
        ("round_robin", .dropped("addresses are tried in order, and a working connection is kept")),
        ("idle_timeout threshold", .dropped("not needed: bridges stay connected")),
        ("bridge_attempt_unsubscribe", .dropped("not needed: a bridge unsubscribes only when a rule is removed")),
        ("bridge_identity", .dropped("TLS-PSK is not supported")),
        ("bridge_require_ocsp", .droppedIfOn("not supported: the remote certificate is not checked for revocation")),
        ("bridge_tls_version", .dropped("not configurable: bridges use TLS 1.2 or later")),
    ]

    private static let plugins =
        "this plugin is not supported; use password-file and acl-file, users, auth-url or JSON Web Tokens"

    private static let others: [(String, MosquittoOption)] = [
        ("plugin", .guarding(.security, Self.plugins)),
        ("global_plugin", .guarding(.broker, Self.plugins)),
        ("plugin_use", .guarding(.listener, Self.plugins)),
        ("plugin_load auth_plugin_deny_special_chars", .detail(of: "plugin")),
        ("psk_hint", .guarding(.listener, "TLS-PSK is not supported; use a certificate and passwords")),
        ("psk_file", .dropped("TLS-PSK is not supported; give these clients passwords")),
        (
            "clientid_prefixes",
            .guarding(.broker, "access control by client ID prefix is not supported; use password-file")
        ),
        ("tls_engine", .guarding(.listener, "OpenSSL engines are not supported; set tls-key to a PEM file")),
        ("tls_keyform tls_engine_kpass_sha1", .dropped("tls-key must be a PEM file without a passphrase")),
        ("proxy_protocol_v2_require_tls", .droppedIfOn("not supported; configure the proxy to accept only TLS")),
        ("disable_client_cert_date_checks", .droppedIfOn("expired certificates are refused; renew them")),
        (
            "ciphers ciphers_tls1.3",
            .dropped("ciphers are not configurable; set tls-min-version to 1.3 to allow only the strongest")
        ),
        ("dhparamfile", .dropped("not needed: key exchange uses elliptic curves")),
        ("pid_file", .dropped("not needed: Dunlin runs in the foreground")),
        ("user", .dropped("Dunlin does not switch users; its systemd unit runs it as the user dunlin")),
        ("include_dir", .dropped("ignored inside an included file, as in mosquitto")),
        (
            "autosave_interval autosave_on_changes",
            .dropped("not needed: changes are written continuously; see the sync setting")
        ),
        ("persistence_file", .dropped("the database is always dunlin.db in the data directory")),
        (
            "memory_limit",
            .dropped("use memory-mark, which covers the whole process and defaults to 80% of available memory")
        ),
        (
            "max_inflight_bytes",
            .dropped("use max-inflight to limit messages in flight and max-queued-bytes to limit queue size")
        ),
        (
            "global_max_clients",
            .dropped("use max-connections; max-sessions limits persistent sessions but does not refuse clients")
        ),
        ("set_tcp_nodelay", .dropped("not needed: TCP_NODELAY is always on, and writes are batched")),
        (
            "upgrade_outgoing_qos",
            .droppedIfOn("QoS is never upgraded; use queue-qos0 to queue QoS 0 messages for offline clients")
        ),
        (
            "allow_duplicate_messages",
            .droppedIfOn("a client receives one copy of a message even if several of its filters match")
        ),
        ("retry_interval store_clean_interval retain_expiry_interval", .dropped("not needed")),
        (
            "connection_messages",
            .droppedIfOn(
                "list clients with the web console or \"\(ProgramName.current) clients\", or set log-level to debug"
            )
        ),
        ("log_timestamp log_timestamp_format", .dropped("log lines always have an ISO 8601 timestamp")),
        ("log_facility", .dropped("set SyslogFacility= in the systemd unit")),
        ("websockets_log_level", .dropped("log-level also applies to WebSocket connections")),
        ("websockets_headers_size packet_buffer_size", .dropped("not needed: buffer sizes are not configurable")),
        ("http_dir", .dropped("Dunlin does not serve static files; use a web server such as nginx")),
        ("enable_control_api", .droppedIfOn("$CONTROL topics are not supported; use the HTTP API on console-port")),
    ]
}
