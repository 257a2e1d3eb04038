// An application needs only `import LocalBroker`. The modules whose names begin with "Dunlin" are not products.
@_exported public import DunlinAuth
@_exported public import DunlinClusterTypes
@_exported public import DunlinFiles
@_exported public import DunlinStorage
@_exported public import Protocol

@_exported public import struct NIOCore.ByteBuffer
