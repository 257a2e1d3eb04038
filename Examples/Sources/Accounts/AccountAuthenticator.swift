import LocalBroker

/// Authenticates clients. The broker calls it concurrently, so a slow login delays only its own client.
struct AccountAuthenticator: Authenticator {
    let accounts: AccountDatabase

    func authenticate(_ request: AuthenticationRequest) async -> AuthenticationDecision {
        do {
            let account = try await self.accounts.account(of: request.userName ?? "")
            // Verify even for unknown users, so that timing does not reveal which accounts exist.
            let isValid = await (account?.hash ?? .dummy).verify(request.password ?? [])
            guard isValid, let account else { return .refuse(.badUserNameOrPassword) }
            return .accept(AcceptedClient(userName: request.userName, grant: account.grant))
        } catch {
            // A temporary error, so the client retries.
            return .refuse(.serverUnavailable)
        }
    }

    /// Only MQTT 5 clients receive a reason string in addition to the code.
    func explanation(of reason: ReasonCode, for request: AuthenticationRequest) async -> RefusalExplanation? {
        guard reason == .badUserNameOrPassword else { return nil }
        return RefusalExplanation(text: "contact the control room to request an account")
    }
}
