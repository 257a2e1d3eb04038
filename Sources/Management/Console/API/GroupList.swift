import DunlinControl

/// The response of the `groups` route: the share groups of all nodes.
struct GroupList: Encodable, Sendable {
    let groups: [GroupsQuestion.Item]
    let truncated: Bool
    /// The nodes that did not respond.
    let nodes: [NodeNote]

    init(asking questions: ClusterQuestions) async throws(ConsoleProblem) {
        let (answers, missing) = try await questions.askAll(GroupsQuestion())
        let sum = GroupsQuestion.Answer(summing: answers.map(\.body))
        self.groups = sum.groups
        self.truncated = sum.truncated
        self.nodes = missing
    }
}
