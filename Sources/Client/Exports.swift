@_exported public import Protocol

// One import is enough for an application. Importing one declaration of a module also makes the members of its other
// types visible. `Logger` is therefore usable without being exported, where it would hide the `Logger` of Apple's `os`.
@_exported public import enum Logging.LoggingSystem
@_exported public import struct NIOCore.ByteBuffer
