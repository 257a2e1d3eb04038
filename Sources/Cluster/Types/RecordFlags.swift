/// The flags of a `MessageRecord` that cluster links read without decoding the record.
@usableFromInline
package enum RecordFlags {
    @inlinable package static var retain: UInt8 { 0x04 }
    @inlinable package static var groups: UInt8 { 0x80 }
}
