import CDunlinConsoleAssets

/// The OpenAPI description of the HTTP API, embedded from `Sources/Management/CDunlinConsoleAssets/openapi.json`.
enum OpenAPI {
    // The pointer refers to a null-terminated constant, so it is always valid.
    static let document: String = String(cString: dunlin_openapi_document())
}
