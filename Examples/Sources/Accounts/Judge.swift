import LocalBroker
import Protocol

/// Decides who may connect. The broker asks for many clients at the same time, and each waits only for itself.
struct Judge: Authenticator {
    let accounts: AccountDatabase

    func authenticate(_ request: AuthenticationRequest) async -> AuthenticationDecision {
        do {
            let account = try await self.accounts.account(of: request.userName ?? "")
            // Verify even for unknown users, so that timing does not reveal which accounts exist.
            let isRight = await (account?.hash ?? .nobody).verify(request.password ?? [])
            guard isRight, let account else { return .refuse(.badUserNameOrPassword) }
            return .accept(AcceptedClient(userName: request.userName, grant: account.grant))
        } catch {
            // A temporary error, so the client retries.
            return .refuse(.serverUnavailable)
        }
    }

    /// Only MQTT 5 clients can be told more than a code.
    func explanation(of reason: ReasonCode, for request: AuthenticationRequest) async -> RefusalExplanation? {
        guard reason == .badUserNameOrPassword else { return nil }
        return RefusalExplanation(text: "contact the control room to request an account")
    }
}
