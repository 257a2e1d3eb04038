import DunlinBridgeCore
package import DunlinCompression
import LocalBroker

extension ZstdStreamHandler: CompressedStream {}
extension CompressedStreamError: CompressedStreamFailure {}

extension CompressionOffers.Method {
    /// The compression that bridges offer.
    static var zstd: CompressionOffers.Method {
        CompressionOffers.Method(property: RemoteAttempt.compression) { (plainBytes: Int, isReading: Bool) in
            // This fails only if there is no memory.
            try? ZstdStreamHandler(.broker, plainBytes: plainBytes, isReading: isReading)
        }
    }
}
