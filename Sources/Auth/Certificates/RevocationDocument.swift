import SwiftASN1

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The fields of one certificate revocation list. (RFC 5280, section 5.1)
struct RevocationDocument {
    private static let issuerBytesMax: Int = 4096

    let signed: SignedDocument
    let issuer: CertificateName
    /// When the next list is due, in seconds since the Unix epoch.
    let expirySeconds: Int?
    /// The encoded entries, each of which starts with a serial number.
    let entries: ArraySlice<UInt8>

    init?(der bytes: [UInt8]) {
        guard let signed: SignedDocument = SignedDocument(bytes) else { return nil }
        // The fields are an optional version, the algorithm, the issuer, one or two dates, and any entries.
        var fields: [DERElement] = signed.body.children(limit: 7)
        guard fields.last?.encoded.endIndex == signed.body.encoded.endIndex else { return nil }
        if fields.first?.tag == DERElement.Tag.integer { fields.removeFirst() }
        guard fields.count >= 3, fields[2].isTime, fields[1].content.count <= Self.issuerBytesMax,
            let issuer: CertificateName = CertificateName(fields[1])
        else { return nil }
        self.signed = signed
        self.issuer = issuer
        self.expirySeconds = fields.count > 3 ? Self.seconds(fields[3]) : nil
        self.entries = fields[3...].first(where: { $0.tag == DERElement.Tag.sequence })?.content ?? []
    }

    /// Returns nil if the value is not a valid time.
    private static func seconds(_ element: DERElement) -> Int? {
        guard element.isTime, element.content.count <= 32, let node: ASN1Node = try? DER.parse(element.encoded) else {
            return nil
        }
        let parts: [Int]
        if let date: UTCTime = try? UTCTime(derEncoded: node) {
            parts = [date.year, date.month, date.day, date.hours, date.minutes, date.seconds]
        } else if let date: GeneralizedTime = try? GeneralizedTime(derEncoded: node) {
            parts = [date.year, date.month, date.day, date.hours, date.minutes, date.seconds]
        } else {
            return nil
        }
        var calendar: Calendar = Calendar(identifier: .gregorian)
        calendar.timeZone = TimeZone.gmt
        let fields: DateComponents = DateComponents(
            year: parts[0],
            month: parts[1],
            day: parts[2],
            hour: parts[3],
            minute: parts[4],
            second: parts[5]
        )
        return calendar.date(from: fields).map { Int($0.timeIntervalSince1970) }
    }
}
