// One import is enough for an application: `import Dunlin` also brings the broker, bridges and MQTT's types.
@_exported public import DunlinBridgeCore
@_exported public import LocalBroker
@_exported public import Protocol
