package import DunlinClusterCore
package import DunlinCompression

package typealias LinkCompressor = ZstdCompressor<LinkError>
package typealias LinkDecompressor = ZstdDecompressor<LinkError>

extension LinkError: CompressionFailure {
    package init(compressionProblem: String) { self.init(.compression, compressionProblem) }
}

extension LinkCompressor {
    /// 128 KiB.
    package static var windowLog: Int32 { 17 }

    /// - Parameter level: levels above 1 gain little, as flushes are small. Up to level 3, the tables suit the window.
    package convenience init(level: Int32 = 1) throws(LinkError) {
        try self.init(level: level, windowLog: Self.windowLog, tableLog: level > 3 ? Self.windowLog : 0)
    }
}

extension LinkDecompressor {
    /// Accepts twice the window that this release uses.
    package convenience init() throws(LinkError) { try self.init(windowLogMax: LinkCompressor.windowLog + 1) }
}
