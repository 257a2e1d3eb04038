import Dispatch
import LocalBroker
import NIOSSL
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Follows the dates in the certificate and CA files that a node relies on.
package final class CertificateFiles: Sendable {
    private struct Source: Hashable {
        var user: CertificateUse.User
        var role: CertificateUse.Role
        var path: String
    }

    private struct State {
        var sources: [Source] = []
        var contents: [Source: (modified: Date, uses: [CertificateUse])] = [:]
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
            var paths: Set<String> = []
            return state.sources.filter { paths.insert($0.path).inserted }.flatMap { state.contents[$0]?.uses ?? [] }
        }
    }

    /// Replaces the files of one listener, bridge or authentication service.
    package func set(certificate: String?, ca: String?, of user: CertificateUse.User) {
        self.state.withLock { state in
            state.sources.removeAll { $0.user == user }
            if let certificate { state.sources.append(Source(user: user, role: .own, path: certificate)) }
            if let ca { state.sources.append(Source(user: user, role: .ca, path: ca)) }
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
            self.state.withLock { $0.isReading = false }
        }
    }

    /// Reads a file if it has changed. An unreadable file keeps its last dates, and the component that uses it reports
    /// the error.
    private func refresh(_ source: Source) {
        let path: String = URL(filePath: source.path).resolvingSymlinksInPath().path
        guard let facts: [FileAttributeKey: Any] = try? FileManager.default.attributesOfItem(atPath: path),
            facts[.type] as? FileAttributeType == .typeRegular, let date = facts[.modificationDate] as? Date,
            self.state.withLock({ $0.contents[source]?.modified }) != date,
            let certificates: [NIOSSLCertificate] = try? TLSFiles.certificates(path, what: "certificate file")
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
        self.state.withLock { [uses] in $0.contents[source] = (date, uses) }
    }
}
