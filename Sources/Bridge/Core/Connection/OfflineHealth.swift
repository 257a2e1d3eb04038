/// The messages that replace a site's health message when its bridge disconnects, so that a dead site does not stay
/// `ok`. They are JSON with the same fields as any other health message.
enum OfflineHealth {
    /// The bridge's will.
    ///
    /// - Parameter time: when the connection began, in ISO 8601.
    static func will(time: String) -> [UInt8] {
        self.payload("The site is not connected.", severity: "critical", time: time)
    }

    /// The last message of a node that leaves the bridge to another one. It remains if that node never connects.
    ///
    /// - Parameter time: the current time in ISO 8601.
    static func handoff(time: String) -> [UInt8] {
        self.payload("The bridge is changing nodes.", severity: "warning", time: time)
    }

    private static func payload(_ message: String, severity: String, time: String) -> [UInt8] {
        let text = """
            {"alerts":[{"advice":"Check the site's power and network.","kind":"bridge_down",\
            "message":"\(message)","node":"","severity":"\(severity)","since":"\(time)","subject":""}],\
            "bridges":[],"members":[],"node":"","omitted":0,"status":"\(severity)","time":"\(time)"}
            """
        return Array(text.utf8)
    }
}
