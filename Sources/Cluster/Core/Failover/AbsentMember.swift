/// A member that has failed or left, and may return with copies of sessions.
package struct AbsentMember: Hashable, Sendable {
    /// The maximum number of absent members in one control message.
    static let countMax: Int = 1_000
    /// The `ageSeconds` of a member that left before the reporting process started. Such a departure is too old to
    /// count as an absence.
    package static let unknownAge: UInt32 = UInt32.max

    package var name: String
    /// How long the member has been absent.
    package var ageSeconds: UInt32
    /// The member left gracefully, so no messages are queued for it.
    package var hasLeft: Bool

    package init(name: String, ageSeconds: UInt32, hasLeft: Bool) {
        self.name = name
        self.ageSeconds = ageSeconds
        self.hasLeft = hasLeft
    }
}
