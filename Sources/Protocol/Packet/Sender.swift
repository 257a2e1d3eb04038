/// The side of a connection that sent a packet. Some protocol rules apply to only one side.
public enum Sender: Sendable, Hashable {
    case client
    case server
}
