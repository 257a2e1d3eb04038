extension Broker {
    /// Whether clients may publish retained messages. `publish` does not enforce this.
    package var allowsRetained: Bool { self.shared.configuration.allowsRetained }
}
