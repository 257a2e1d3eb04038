package import NIOCore

/// The user properties with which a broker records when a message arrived and who published it.
///
/// The broker and its bridges both need to remove them from a message that would otherwise be too large.
package struct ArrivalStamp: Sendable {
    private static let timeName: String = "dunlin-received-at"
    private static let clientIDName: String = "dunlin-client-id"
    private static let userNameName: String = "dunlin-username"
    private static let names: [[UInt8]] = [Self.timeName, Self.clientIDName, Self.userNameName].map { Array($0.utf8) }

    /// The last millisecond of the year 9999, after which RFC 3339 has no format.
    private static let millisecondsMax: UInt64 = 253_402_300_799_999

    private let milliseconds: UInt64
    private let clientID: String?
    private let userName: String?

    /// - Parameter milliseconds: the time since the Unix epoch.
    package init(milliseconds: UInt64, clientID: String?, userName: String?) {
        self.milliseconds = min(milliseconds, Self.millisecondsMax)
        self.clientID = clientID
        self.userName = userName
    }

    /// Appends the encoded properties. A name is omitted if it is empty or could make a subscriber disconnect.
    package func write(to buffer: inout ByteBuffer) {
        Self.beginProperty(Self.timeName, valueLength: 24, in: &buffer)
        self.writeTime(to: &buffer)
        Self.write(Self.clientIDName, self.clientID, to: &buffer)
        Self.write(Self.userNameName, self.userName, to: &buffer)
    }

    /// Appends all properties except those of a stamp.
    ///
    /// - Parameter properties: the forwarded properties of a PUBLISH, with or without subscription identifiers.
    /// - Returns: whether any property was left out.
    @discardableResult
    package static func copyOthers(from properties: UnsafeRawBufferPointer, to buffer: inout ByteBuffer) -> Bool {
        var hasStamp: Bool = false
        var start: Int = 0
        while start < properties.count {
            let (end, isStamp) = Self.property(in: properties, at: start)
            if isStamp {
                hasStamp = true
            } else {
                buffer.writeBytes(UnsafeRawBufferPointer(rebasing: properties[start..<end]))
            }
            start = end
        }
        return hasStamp
    }

    /// Finds the end of a property. A truncated property ends with the bytes.
    private static func property(in bytes: UnsafeRawBufferPointer, at start: Int) -> (end: Int, isStamp: Bool) {
        func endOfString(at offset: Int) -> Int {
            guard offset + 2 <= bytes.count else { return bytes.count }
            return min(bytes.count, offset + 2 + Int(bytes[offset]) * 256 + Int(bytes[offset + 1]))
        }
        switch PropertyIdentifier(rawValue: bytes[start]) {
        case .payloadFormatIndicator:
            return (min(bytes.count, start + 2), false)
        case .subscriptionIdentifier:
            return (bytes[(start + 1)...].firstIndex { $0 < 0x80 }.map { $0 + 1 } ?? bytes.count, false)
        case .userProperty:
            let nameEnd = endOfString(at: start + 1)
            let name = bytes[min(start + 3, nameEnd)..<nameEnd]
            return (endOfString(at: nameEnd), Self.names.contains { $0.count == name.count && $0.elementsEqual(name) })
        default:
            return (endOfString(at: start + 1), false)
        }
    }

    private static func write(_ name: String, _ value: String?, to buffer: inout ByteBuffer) {
        guard let value, (1...Int(UInt16.max)).contains(value.utf8.count), Self.isAllowed(value) else { return }
        Self.beginProperty(name, valueLength: value.utf8.count, in: &buffer)
        buffer.writeString(value)
    }

    /// A receiver may treat control characters and noncharacters as a malformed packet. (MQTT 5, section 1.5.4)
    private static func isAllowed(_ value: String) -> Bool {
        value.utf8.allSatisfy { (0x20..<0x7F).contains($0) }
            || !value.unicodeScalars.contains {
                $0.value < 0x20 || (0x7F...0x9F).contains($0.value) || $0.properties.isNoncharacterCodePoint
            }
    }

    private static func beginProperty(_ name: String, valueLength: Int, in buffer: inout ByteBuffer) {
        buffer.writeMultipleIntegers(PropertyIdentifier.userProperty.rawValue, UInt16(name.utf8.count))
        buffer.writeString(name)
        buffer.writeInteger(UInt16(valueLength))
    }

    /// Writes a time such as `2026-11-25T14:12:20.123Z`, without allocating.
    private func writeTime(to buffer: inout ByteBuffer) {
        func write(_ number: Int, digits: Int, then separator: Unicode.Scalar) {
            let start = buffer.writerIndex
            buffer.writeRepeatingByte(UInt8(ascii: separator), count: digits + 1)
            var rest = number
            for offset in (0..<digits).reversed() {
                buffer.setInteger(UInt8(ascii: "0") + UInt8(rest % 10), at: start + offset)
                rest /= 10
            }
        }
        let (year, month, day) = Self.date(ofDay: Int(self.milliseconds / 86_400_000))
        let time = Int(self.milliseconds % 86_400_000)
        write(year, digits: 4, then: "-")
        write(month, digits: 2, then: "-")
        write(day, digits: 2, then: "T")
        write(time / 3_600_000, digits: 2, then: ":")
        write(time / 60_000 % 60, digits: 2, then: ":")
        write(time / 1000 % 60, digits: 2, then: ".")
        write(time % 1000, digits: 3, then: "Z")
    }

    /// Converts days since 1970 with Howard Hinnant's `civil_from_days`. Its years begin in March, so that the leap day
    /// comes last, and repeat every 400 years.
    private static func date(ofDay day: Int) -> (year: Int, month: Int, day: Int) {
        let (era, dayOfEra) = (day + 719_468).quotientAndRemainder(dividingBy: 146_097)
        let leapDays: Int = dayOfEra / 1460 - dayOfEra / 36_524 + dayOfEra / 146_096
        let yearOfEra: Int = (dayOfEra - leapDays) / 365
        let dayOfYear: Int = dayOfEra - yearOfEra * 365 - yearOfEra / 4 + yearOfEra / 100
        let monthsSinceMarch: Int = (5 * dayOfYear + 2) / 153
        let dayOfMonth: Int = dayOfYear - (153 * monthsSinceMarch + 2) / 5 + 1
        let month: Int = (monthsSinceMarch + 2) % 12 + 1
        return (era * 400 + yearOfEra + (month <= 2 ? 1 : 0), month, dayOfMonth)
    }
}
