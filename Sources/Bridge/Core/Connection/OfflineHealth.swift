/// The will that replaces a site's health message when its bridge disconnects, so that a dead site does not stay `ok`.
enum OfflineHealth {
    /// Returns JSON with the same fields as any other health message.
    ///
    /// - Parameter time: when the connection began, in ISO 8601.
    static func payload(time: String) -> [UInt8] {
        let text = """
            {"alerts":[{"advice":"Check the site's power and network.","kind":"bridge_down",\
            "message":"The site is not connected.","node":"","severity":"critical","since":"\(time)","subject":""}],\
            "members":[],"node":"","omitted":0,"status":"critical","time":"\(time)"}
            """
        return Array(text.utf8)
    }
}
