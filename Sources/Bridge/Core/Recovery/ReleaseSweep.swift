package import NIOCore

/// Sends PUBREL for every packet identifier that another copy of the local session may have left at the remote.
///
/// MQTT cannot list those identifiers, but a server responds to every PUBREL. [MQTT-4.3.3-11] No message may be
/// published until the sweep is finished.
package struct ReleaseSweep: Sendable {
    /// The maximum number of unanswered PUBREL packets. It limits a write to 64 KiB, and a sweep to four round trips.
    static let outstandingMax: Int = 16_384

    private var unsent: ArraySlice<UInt16>
    private var outstanding: Set<UInt16> = []
    private(set) var hasResponse: Bool = false

    /// - Parameter first: where to begin. Some servers deliver a message at its PUBREL, so the order matters.
    init(from first: UInt16, keeping kept: Set<UInt16>, packetIDMax: UInt16) {
        let all: [UInt16] = Array(first...packetIDMax) + Array(1..<first)
        self.unsent = ArraySlice(all.filter { !kept.contains($0) })
    }

    package var isFinished: Bool { self.unsent.isEmpty && self.outstanding.isEmpty }

    /// Appends the PUBREL packets that can be sent now. Their encoding is the same in all protocol versions.
    package mutating func write(into buffer: inout ByteBuffer) {
        while self.outstanding.count < Self.outstandingMax, let packetID = self.unsent.popFirst() {
            self.outstanding.insert(packetID)
            buffer.writeInteger(0x6202_0000 | UInt32(packetID))
        }
    }

    /// Handles a PUBCOMP with any reason code. Returns false if it does not belong to the sweep.
    @discardableResult
    package mutating func onComplete(_ packetID: UInt16) -> Bool {
        guard self.outstanding.remove(packetID) != nil else { return false }
        self.hasResponse = true
        if self.isFinished {
            // Frees the storage of both collections.
            self.unsent = []
            self.outstanding = []
        }
        return true
    }
}
