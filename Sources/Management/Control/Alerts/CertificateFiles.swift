import Dispatch
package import LocalBroker
import NIOSSL
import Synchronization

/// Follows the dates in the certificate and CA files that a node relies on, and in their equivalents in memory.
package final class CertificateFiles: Sendable {
    private struct Source: Hashable {
        var user: CertificateUse.User
        var role: CertificateUse.Role
        var location: PEMSource
    }

    private struct State {
        var sources: [Source] = []
        var contents: [Source: (stamp: FileStamp, uses: [CertificateUse])] = [:]
        var isReading: Bool = false
    }

    /// The most CAs that a private CA file is assumed to have. A file with more is a public bundle, in which some CAs
    /// are always about to expire.
    private static let privateCAsMax: Int = 10

    private let state = Mutex(State())
    private let queue = DispatchQueue(label: "certificates")

    /// The certificates in all files. A file that several listeners or bridges use is attributed to the first of them.
    var uses: [CertificateUse] {
        self.state.withLock { state in
            var seen: Set<PEMSource> = []
            return state.sources.filter { seen.insert($0.location).inserted }.flatMap { state.contents[$0]?.uses ?? [] }
        }
    }

    /// Replaces the files of one listener, bridge or authentication service.
    package func set(certificate: PEMSource?, ca: PEMSource?, of user: CertificateUse.User) {
        self.state.withLock { state in
            state.sources.removeAll { $0.user == user }
            if let certificate { state.sources.append(Source(user: user, role: .own, location: certificate)) }
            if let ca { state.sources.append(Source(user: user, role: .ca, location: ca)) }
        }
    }

    package func removeBridges() {
        self.state.withLock { $0.sources.removeAll { if case .bridge = $0.user { true } else { false } } }
    }

    /// Reads the files that have changed. It waits only briefly, because the disk may not respond.
    func refresh() async {
        let sources: [Source] = self.state.withLock {
            $0.sources.isEmpty || exchange(&$0.isReading, with: true) ? [] : $0.sources
        }
        guard !sources.isEmpty else { return }
        await BlockingWork.run(on: self.queue, waiting: .milliseconds(500)) {
            for source in sources { self.refresh(source) }
            self.state.withLock { state in
                state.isReading = false
                // A source in memory may contain a key, which must not outlive its use.
                state.contents = state.contents.filter { [current = Set(state.sources)] in current.contains($0.key) }
            }
        }
    }

    /// Reads a file if it has changed. An unreadable file keeps its last dates, and the component that uses it reports
    /// the error.
    private func refresh(_ source: Source) {
        let stamp: FileStamp = source.location.stamp
        guard self.state.withLock({ $0.contents[source]?.stamp }) != stamp, source.location.isRereadable,
            let certificates: [NIOSSLCertificate] = try? TLSFiles.certificates(source.location, what: "certificate")
        else { return }
        // A renewed certificate can be in the same file as its predecessor.
        var subjects: Set<String?> = []
        var uses: [CertificateUse] = []
        for certificate in certificates.sorted(by: { $0.notValidAfter > $1.notValidAfter }) {
            let names = PeerCertificate(certificate)
            guard subjects.insert(names?.subject).inserted else { continue }
            let end = Int(certificate.notValidAfter)
            let validity: ClosedRange<Int> = min(Int(certificate.notValidBefore), end)...end
            uses.append(CertificateUse(source.user, source.role, validity: validity, commonName: names?.commonName))
        }
        if uses.count > Self.privateCAsMax { uses = [uses[0]] }
        self.state.withLock { [uses] in $0.contents[source] = (stamp, uses) }
    }
}
