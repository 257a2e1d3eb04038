import NIOCore

/// Records what one connection has added to the counts of `Admission`.
struct AdmissionTicket {
    /// The limit that the connection exceeds, if any.
    let limit: Limit?
    private var origin: AddressOrigin?

    init(entering admission: Admission, through listener: ListenerContext) {
        self.limit = admission.enter(listener)
    }

    /// Counts the client's address, which may be known only after a PROXY header. Returns false if the address has too
    /// many clients.
    mutating func enter(_ admission: Admission, from address: SocketAddress?) -> Bool {
        guard self.origin == nil, let origin: AddressOrigin = admission.origin(of: address) else { return true }
        if admission.enter(from: origin) { self.origin = origin }
        return self.origin != nil
    }

    func leave(_ admission: Admission, through listener: ListenerContext) {
        admission.leave(listener)
        if let origin: AddressOrigin = self.origin { admission.leave(from: origin) }
    }
}
