import NIOCore
import Support

/// An HTTP proxy through which connections are tunnelled with the CONNECT method.
package struct HTTPProxy: Sendable {
    package let address: ServerAddress
    /// The value of `Proxy-Authorization`.
    let authorization: String?

    package init(address: ServerAddress, userName: String?, password: [UInt8]?) {
        self.address = address
        self.authorization = userName.map { "Basic \(Base64.encode(Array("\($0):".utf8) + (password ?? [])))" }
    }
}

/// Asks a proxy for a tunnel (RFC 9110, section 9.3.6), and then leaves the pipeline. Owned by the channel's event
/// loop.
///
/// TLS, WebSocket and MQTT clients all speak first, so no bytes of the server can follow the proxy's response.
final class ProxyTunnel: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private static let responseBytesMax: Int = 16 << 10

    private let request: String
    private let completion: (ProxyRefusal?) -> Void
    private var response: [UInt8] = []

    init(through proxy: HTTPProxy, to server: ServerAddress, completion: @escaping (ProxyRefusal?) -> Void) {
        let target: String = "\(server.host.contains(":") ? "[\(server.host)]" : server.host):\(server.port)"
        let credentials: String = proxy.authorization.map { "Proxy-Authorization: \($0)\r\n" } ?? ""
        self.request = "CONNECT \(target) HTTP/1.1\r\nHost: \(target)\r\n\(credentials)\r\n"
        self.completion = completion
    }

    func handlerAdded(context: ChannelHandlerContext) {
        context.writeAndFlush(Self.wrapOutboundOut(ByteBuffer(string: self.request)), promise: nil)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.response += Self.unwrapInboundIn(data).readableBytesView
        guard self.response.count <= Self.responseBytesMax, "HTTP/".utf8.starts(with: self.response.prefix(5)) else {
            return self.completion(ProxyRefusal(status: nil))
        }
        var head: ArraySlice<UInt8> = self.response.filter { $0 != UInt8(ascii: "\r") }[...]
        var status: Int?
        // Interim responses may precede the final one. (RFC 9110, section 15.2)
        repeat {
            guard let end: Range<Int> = head.firstRange(of: "\n\n".utf8) else { return }
            let code: ArraySlice<UInt8> = head[..<end.lowerBound].drop { $0 != UInt8(ascii: " ") }.dropFirst().prefix(3)
            status = Int(String(decoding: code, as: UTF8.self))
            head = head[end.upperBound...]
        } while (100..<200).contains(status ?? 0) && status != 101
        guard let status, (200..<300).contains(status) else { return self.completion(ProxyRefusal(status: status)) }
        context.pipeline.syncOperations.removeHandler(context: context, promise: nil)
        self.completion(nil)
    }
}

@available(*, unavailable)
extension ProxyTunnel: Sendable {}

struct ProxyRefusal: Error, CustomStringConvertible {
    /// Nil if the response was invalid.
    let status: Int?

    var description: String {
        guard let status else { return "the proxy sent no valid HTTP response" }
        return "the proxy refused the tunnel with HTTP status \(status)"
    }
}
