// An application needs only `import DunlinClient`.
@_exported public import DunlinFiles
@_exported public import Protocol

@_exported public import struct NIOCore.ByteBuffer
