extension Broker {
    /// Adds certificates and keys to be reloaded when they change and in `reload()`, like `watchFiles`.
    package func watchCertificates(
        _ name: String,
        _ sources: [PEMSource],
        reload: @escaping @Sendable () throws -> Void
    ) {
        self.shared.reloader.add(name, files: sources, reload: reload)
    }
}
