/// The `sites` profile: nodes restart while others are stopped or unreachable. No disk is lost.
extension ClusterSimulation {
    func playSiteFailures() {
        _ = self.connectOutageClients(host: self.pick(self.nodes))
        for client in self.clients where self.chance(40) { self.keepRoaming(client, until: .max) }
        self.hasUnresponsiveLinks = true
        for _ in 0..<(1 + self.seed % 2) where self.broken == nil {
            self.runFor(300...1_500)
            self.waitForReplicas()
            if self.chance(40) { self.restartInIsolation() } else { self.restartSite() }
        }
    }

    private func restartSite() {
        let isGraceful = self.chance(50)
        for node in self.nodes.shuffled(using: &self.generator) { self.switchOff(node, gracefully: isGraceful) }
        for node in self.nodes.shuffled(using: &self.generator) {
            self.runFor(0...2_000)
            self.switchOn(node)
        }
    }

    private func restartInIsolation() {
        let node = self.pick(self.nodes)
        self.isolate(node)
        self.runFor(0...7_000)
        self.switchOff(node, gracefully: self.chance(50))
        self.runFor(10...1_000)
        self.switchOn(node)
        self.runFor(500...3_000)
        self.healPartition()
    }

    func switchOff(_ node: VirtualNode, gracefully: Bool) {
        if gracefully { return self.stopGracefully(node) }
        self.end(node, notifiesPeers: false)
        node.clock.restart()
    }

    func switchOn(_ node: VirtualNode) {
        self.network.unresponsive.remove(node.site)
        self.startAndWait(node)
    }
}
