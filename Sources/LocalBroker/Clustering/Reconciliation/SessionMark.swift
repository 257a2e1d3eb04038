/// A stored note about where a session comes from. A session has at most one, in the setting `provisional/SESSION`.
///
/// The value is a list of numbers, whose count tells the kinds apart. It includes a hash of the client ID, because a
/// release that ignores the setting may have given the session's number to another client.
enum SessionMark {
    case provisional(ProvisionalSession)
    /// A client has resumed a provisional session. Until it disconnects, nothing else in storage shows that this copy
    /// is newer than its original.
    case resumed(epoch: UInt64)
    /// See `ImportMark`.
    case imported(UInt64)

    static let prefix: String = ReplicatedSettings.provisionalSession

    static func name(session: UInt64) -> String { "\(Self.prefix)\(session)" }

    /// Fails if the session needs no mark.
    init?(_ state: SessionState) {
        if let provisional: ProvisionalSession = state.provisional {
            self = .provisional(provisional)
        } else if state.hasResumeMark {
            self = .resumed(epoch: state.epoch)
        } else {
            guard state.occasional.importMark != 0 else { return nil }
            self = .imported(state.occasional.importMark)
        }
    }

    /// Fails if the value is malformed or belongs to another client.
    init?(value: String, client: ClientID) {
        let fields: [UInt64] = value.split(separator: " ").compactMap { UInt64($0) }
        let hash: UInt64 = StableHash.hash(client.text)
        switch fields.count {
        case 2 where fields[1] == hash: self = .resumed(epoch: fields[0])
        case 3 where fields[2] == hash: self = .imported(fields[1])
        case 8 where fields[4] == hash, 9 where fields[4] == hash && fields[8] == 1:
            self = .provisional(
                ProvisionalSession(
                    original: SessionHome(node: fields[0], number: fields[1], batch: fields[5]),
                    willPostponedSeconds: UInt32(clamping: fields[2]),
                    expiryPostponedSeconds: UInt32(clamping: fields[3]),
                    inherited: (UInt16(clamping: fields[6]), UInt16(clamping: fields[7])),
                    isResidualQueue: fields.count == 9
                )
            )
        default: return nil
        }
    }

    func setting(session: UInt64, client: ClientID) -> Stored.Setting {
        let hash: UInt64 = StableHash.hash(client.text)
        let fields: [UInt64] =
            switch self {
            case .resumed(let epoch): [epoch, hash]
            case .imported(let mark): [0, mark, hash]
            case .provisional(let copy):
                [
                    copy.original.node, copy.original.number, UInt64(copy.willPostponedSeconds),
                    UInt64(copy.expiryPostponedSeconds), hash, copy.original.batch, UInt64(copy.inherited.count),
                    UInt64(copy.inherited.lastPacketID),
                ] + (copy.isResidualQueue ? [1] : [])
            }
        return Stored.Setting(name: Self.name(session: session), value: fields.map(String.init).joined(separator: " "))
    }
}
