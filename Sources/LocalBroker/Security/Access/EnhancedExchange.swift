import NIOCore
import Protocol

/// An exchange of AUTH packets with one client (MQTT 5, section 4.12). Owned by the connection's event loop.
final class EnhancedExchange {
    enum Form {
        case scram(SCRAMServer, AccessFile)
        case own(any EnhancedAuthentication)
    }

    enum Outcome: Sendable {
        case challenge([UInt8]?)
        case decided(LoginResult, data: [UInt8]?)
    }

    /// The method, which each AUTH packet of the connection must name. [MQTT-4.12.0-5]
    let method: String
    private var form: Form
    private var isFirst = true
    private var task: Task<Void, Never>?
    private var verifier: SCRAMVerifier?
    /// The user that the client has named in SCRAM.
    private(set) var userName: String?
    /// Whether the exchange is waiting for the client's response to a challenge, rather than for the application.
    private var isAwaitingClient = false

    init(method: String, form: Form) {
        self.method = method
        self.form = form
    }

    func cancel() { self.task?.cancel() }

    /// Validates an AUTH packet that continues the exchange.
    func validate(_ auth: Auth) throws(ProtocolError) {
        try Self.validate(auth, .continueAuthentication, method: self.method)
        guard self.isAwaitingClient else { throw Self.error("MQTT-4.12.0-3", "unsolicited AUTH") }
    }

    static func validate(_ auth: Auth, _ reason: ReasonCode, method: String) throws(ProtocolError) {
        guard auth.reason == reason else { throw Self.error("MQTT-4.12.0-3", "AUTH with an unexpected reason code") }
        guard let named = auth.properties.authenticationMethod, named.utf8.elementsEqual(method.utf8) else {
            throw Self.error("MQTT-4.12.0-5", "the authentication method in AUTH differs from that in CONNECT")
        }
    }

    private static func error(_ requirement: String, _ message: String) -> ProtocolError {
        ProtocolError(reason: .protocolError, requirement: requirement, offset: 0, message: message)
    }

    /// Passes the client's data on. Calls `then` with the next step, at once or later on the loop.
    func onData(
        _ data: [UInt8]?,
        from origin: AddressOrigin?,
        access: AccessControl,
        loop: any EventLoop,
        then: @escaping (Outcome) -> Void
    ) {
        self.isAwaitingClient = false
        defer { self.isFirst = false }
        switch self.form {
        case .scram(var server, let passwords):
            let outcome = self.step(&server, data, access, passwords)
            self.form = .scram(server, passwords)
            if case .challenge = outcome { self.isAwaitingClient = true }
            then(outcome)
        case .own(let exchange):
            let bound = NIOLoopBound((exchange: self, then: then), eventLoop: loop)
            self.task = access.logins.decide(
                for: origin,
                on: loop,
                busy: Outcome.decided(.refused(.serverBusy, "too many authentication requests in progress"), data: nil),
                late: { .decided(.refused(.notAuthorized, "the authenticator timed out"), data: nil) },
                work: {
                    Self.outcome(await PasswordHashPool.$origin.withValue(origin) { await exchange.onData(data) })
                },
                then: { outcome in
                    let (exchange, then) = bound.value
                    if case .challenge = outcome { exchange.isAwaitingClient = true }
                    then(outcome)
                }
            )
        }
    }

    private static func outcome(_ step: EnhancedAuthenticationStep) -> Outcome {
        switch step {
        // The data does not fit into the Authentication Data property.
        case .challenge(let data?) where data.count > UInt16.max, .accept(_, let data?) where data.count > UInt16.max:
            .decided(.refused(.implementationSpecificError, "the authenticator's response is too large"), data: nil)
        case .challenge(let data): .challenge(data)
        case .accept(let client, let data): .decided(AccessControl.accepted(client), data: data)
        case .refuse(let reason):
            .decided(
                .refused(AccessControl.connAckReason(reason), "client refused: rejected by the authenticator"),
                data: nil
            )
        }
    }

    private func step(
        _ server: inout SCRAMServer,
        _ data: [UInt8]?,
        _ access: AccessControl,
        _ passwords: AccessFile
    ) -> Outcome {
        // A client may omit its first SCRAM message here, and send it in the next AUTH packet.
        if self.isFirst, (data ?? []).isEmpty { return .challenge(nil) }
        let step = server.onMessage(data ?? []) { user in
            let verifier = access.scramVerifier(for: user, passwords: passwords)
            self.verifier = verifier
            self.userName = user
            return verifier
        }
        switch step {
        case .challenge(let data): return .challenge(data)
        case .failure(let explanation):
            return .decided(.refused(access.scramFailure, "client refused: \(explanation)"), data: nil)
        case .success(let user, let serverFinal):
            guard let verifier = self.verifier else { preconditionFailure("SCRAM succeeded without a verifier") }
            return .decided(access.loginResult(provedBy: verifier, user: user, passwords: passwords), data: serverFinal)
        }
    }
}

@available(*, unavailable)
extension EnhancedExchange: Sendable {}
