package import Logging

extension Broker {
    package var logger: Logger { self.shared.configuration.logger }

    /// Whether clients may publish retained messages. `publish` does not enforce this.
    package var allowsRetained: Bool { self.shared.configuration.allowsRetained }
}
