import Protocol

// Estimates of the memory that buffered events retain, without their fixed overhead.

extension ClientInfo {
    var memory: Int {
        let will = self.connect.will.map { $0.topic.utf8.count + $0.payload.count + $0.properties.memory } ?? 0
        var bytes: Int = self.clientID.utf8.count
        bytes += self.connect.clientIdentifier.utf8.count
        bytes += self.certificate?.count ?? 0
        bytes += self.userName?.utf8.count ?? 0
        bytes += self.connect.properties.memory
        bytes += will
        return bytes
    }
}

extension Properties {
    /// The size of the variable-length properties.
    var memory: Int {
        let texts: [String?] = [self.contentType, self.responseTopic, self.authenticationMethod]
        var bytes: Int = self.correlationData?.count ?? 0
        bytes += self.authenticationData?.count ?? 0
        for case let text? in texts { bytes += text.utf8.count }
        for property in self.userProperties { bytes += property.name.utf8.count + property.value.utf8.count }
        return bytes
    }
}
