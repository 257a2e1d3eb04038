// One import is enough for an application: `import Dunlin` also brings the broker, bridges and MQTT's types.
// Importing one declaration of a module also makes the members of its other types visible. `Logger` and `SocketAddress`
// are therefore usable without being exported, where they would hide the types of the same name in other libraries.
@_exported public import DunlinBridgeCore
@_exported public import LocalBroker
@_exported public import Protocol

@_exported public import enum Logging.LoggingSystem
@_exported public import struct NIOCore.ByteBuffer
