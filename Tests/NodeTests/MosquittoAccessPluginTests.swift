import Testing

@testable import node

@Suite("Translating mosquitto's access plugins")
struct MosquittoAccessPluginTests {
    private static let dynamic = "plugin /lib/mosquitto_dynamic_security.so\nplugin_opt_config_file /my users.json\n"
    private static let goAuth = """
        auth_plugin /lib/go-auth.so
        auth_opt_backends http
        auth_opt_http_host 127.0.0.1
        auth_opt_http_port 80
        auth_opt_http_getuser_uri /login
        auth_opt_http_superuser_uri /super
        auth_opt_http_aclcheck_uri /acl

        """

    private func translate(_ text: String) throws -> MosquittoTranslation {
        let files = MosquittoFiles(text: { path, _ in path == "main" ? text : "" }, names: { _ in [] })
        return try MosquittoTranslation("main", files, hostName: "gw")
    }

    @Test(
        "mosquitto's dynamic security plugin is translated to the users setting and an import command",
        arguments: [
            Self.dynamic, "global_" + Self.dynamic,
            Self.dynamic.replacing("plugin /", with: "plugin_load d /") + "listener 1883\nplugin_use d",
            "per_listener_settings true\nlistener 1\n\(Self.dynamic)listener 2\n\(Self.dynamic)",
        ]
    )
    func dynamicSecurity(text: String) throws {
        let translation = try self.translate(text)
        #expect(translation.closedCount == 0)
        #expect(translation.importCommand == "dunlin user import '/my users.json'")
        for part in ["\nusers: true", "\ndata: ", "anonymous: nobody"] { #expect(translation.yaml.contains(part)) }
        #expect(!translation.yaml.contains("Fix before starting"))
    }

    @Test(
        "the options of mosquitto-go-auth are translated without revealing secrets",
        arguments: [
            ("", "auth-acl-url: http://127.0.0.1:80/acl"), ("", "auth-format: go-auth "), ("", "auth-cache: 0"),
            ("", "never per delivery"), ("auth_opt_cache true", "auth-cache: 30"),
            ("auth_opt_http_response_mode json", "auth-format: go-auth-json"),
            ("auth_opt_http_timeout 30", "auth-timeout: 9"),
            ("auth_opt_http_with_tls true", "auth-url: https://127.0.0.1:80/login"),
            ("auth_opt_backends files, http\nauth_opt_files_password_path /pw", "dunlin user import /pw"),
        ]
    )
    func service(line: String, expected: String) throws {
        let translation = try self.translate(Self.goAuth + line + "\nauth_opt_cache_password hunter2\nlistener 1883")
        #expect(translation.closedCount == 0 && translation.yaml.contains(expected))
        for part in ["Fix before starting", "hunter2"] { #expect(!translation.yaml.contains(part)) }
    }

    @Test("the superuser URL of mosquitto-go-auth is translated unless superusers are disabled")
    func superusers() throws {
        #expect(try self.translate(Self.goAuth).yaml.contains("auth-superuser-url"))
        #expect(
            try !self.translate(Self.goAuth + "auth_opt_disable_superuser true").yaml.contains("auth-superuser-url")
        )
    }

    @Test(
        "a mosquitto listener is translated as disabled if it would otherwise grant more access than in mosquitto",
        arguments: [
            "\(Self.dynamic)password_file /p", "\(Self.dynamic)acl_file /a", "\(Self.dynamic)plugin /lib/other.so",
            "\(Self.dynamic)\(Self.goAuth)", "\(Self.goAuth)allow_anonymous true",
            "\(Self.goAuth)auth_opt_http_params_mode form", "\(Self.goAuth)auth_opt_http_register acl",
            "\(Self.goAuth)auth_opt_http_aclcheck_uri acl", "\(Self.goAuth)auth_opt_backends mysql",
            "per_listener_settings true\nlistener 1\n\(Self.dynamic)listener 2\npassword_file /p",
        ]
    )
    func disabled(text: String) throws {
        #expect(try self.translate(text).closedCount == 1)
    }
}
