extension BridgeConfiguration {
    /// Whether `nodes` allows this node to run the bridge.
    package func mayRun(on node: String) -> Bool { self.nodes.isEmpty || self.nodes.contains(node) }
}
