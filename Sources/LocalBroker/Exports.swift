// These modules are not products. Applications get their public declarations by importing LocalBroker.
@_exported public import DunlinAuth
@_exported public import DunlinClusterTypes
@_exported public import DunlinFiles
@_exported public import DunlinStorage
