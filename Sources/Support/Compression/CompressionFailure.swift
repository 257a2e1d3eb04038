/// The error type with which a user of the zstd streams wants their failures reported.
package protocol CompressionFailure: Error {
    init(compressionProblem: String)
}
