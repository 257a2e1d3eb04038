// swift-tools-version: 6.2.3
import PackageDescription

// In your own package, use the repository's URL and a version instead.
let dunlin: Package.Dependency =
    if let url = Context.environment["DUNLIN_URL"] {
        .package(url: url, from: "1.0.0")
    } else {
        .package(name: "dunlin", path: "..")
    }

let package = Package(
    name: "dunlin-examples",
    platforms: [.macOS(.v15)],
    dependencies: [
        dunlin,
        .package(url: "https://github.com/groue/GRDB.swift", from: "7.10.0"),
        .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
        .package(url: "https://github.com/apple/swift-nio", from: "2.101.2"),
        .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
    ],
    targets: [
        .executableTarget(name: "Gateway", dependencies: [.product(name: "Dunlin", package: "dunlin")]),
        .executableTarget(name: "Uplink", dependencies: [.product(name: "Dunlin", package: "dunlin")]),
        .executableTarget(name: "Orders", dependencies: [.product(name: "LocalBroker", package: "dunlin")]),
        .executableTarget(
            name: "Accounts",
            dependencies: [
                .product(name: "LocalBroker", package: "dunlin"), .product(name: "GRDB", package: "GRDB.swift"),
            ]
        ),
        .executableTarget(name: "Camera", dependencies: [.product(name: "Client", package: "dunlin")]),
        .executableTarget(name: "Press", dependencies: [.product(name: "Client", package: "dunlin")]),
        .executableTarget(name: "Sensor", dependencies: [.product(name: "Client", package: "dunlin")]),
        .executableTarget(
            name: "Packets",
            dependencies: [
                .product(name: "Protocol", package: "dunlin"), .product(name: "NIOCore", package: "swift-nio"),
            ]
        ),
        .executableTarget(
            name: "Member",
            dependencies: [
                .product(name: "Dunlin", package: "dunlin"), .product(name: "Logging", package: "swift-log"),
                .product(name: "ServiceLifecycle", package: "swift-service-lifecycle"),
            ]
        ),
    ]
)
