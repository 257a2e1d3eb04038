// swift-tools-version: 6.2.3
import PackageDescription

/// One set of settings for every target, so that a rule holds everywhere or nowhere.
let settings: [SwiftSetting] = [
    .swiftLanguageMode(.v6),
    // https://github.com/swiftlang/swift-evolution/blob/main/proposals/0335-existential-any.md
    .enableUpcomingFeature("ExistentialAny"),
    // https://github.com/swiftlang/swift-evolution/blob/main/proposals/0444-member-import-visibility.md
    .enableUpcomingFeature("MemberImportVisibility"),
    // https://github.com/swiftlang/swift-evolution/blob/main/proposals/0409-access-level-on-imports.md
    .enableUpcomingFeature("InternalImportsByDefault"),
    // https://github.com/swiftlang/swift-evolution/blob/main/proposals/0461-async-function-isolation.md
    .enableUpcomingFeature("NonisolatedNonsendingByDefault"),
    // https://github.com/swiftlang/swift-evolution/blob/main/proposals/0470-isolated-conformances.md
    .enableUpcomingFeature("InferIsolatedConformances"),
    // https://github.com/swiftlang/swift-evolution/blob/main/proposals/0481-weak-let.md
    .enableUpcomingFeature("ImmutableWeakCaptures"),
]

/// The settings for tests. They are not optimized even in a release build, because optimizing them would take longer
/// than running them.
let testSettings: [SwiftSetting] =
    settings + [
        .unsafeFlags(
            ["-Onone", "-no-whole-module-optimization", "-enable-batch-mode", "-num-threads", "0"],
            .when(configuration: .release)
        )
    ]

let nioCore: Target.Dependency = .product(name: "NIOCore", package: "swift-nio")
let nioPosix: Target.Dependency = .product(name: "NIOPosix", package: "swift-nio")
let nioEmbedded: Target.Dependency = .product(name: "NIOEmbedded", package: "swift-nio")
let nioTLS: Target.Dependency = .product(name: "NIOTLS", package: "swift-nio")
let nioSSL: Target.Dependency = .product(name: "NIOSSL", package: "swift-nio-ssl")
let nioHTTP1: Target.Dependency = .product(name: "NIOHTTP1", package: "swift-nio")
let nioWebSocket: Target.Dependency = .product(name: "NIOWebSocket", package: "swift-nio")
let crypto: Target.Dependency = .product(name: "Crypto", package: "swift-crypto")
let cryptoExtras: Target.Dependency = .product(name: "CryptoExtras", package: "swift-crypto")
let x509: Target.Dependency = .product(name: "X509", package: "swift-certificates")
let swiftASN1: Target.Dependency = .product(name: "SwiftASN1", package: "swift-asn1")
let jwtKit: Target.Dependency = .product(name: "JWTKit", package: "jwt-kit")
let dequeModule: Target.Dependency = .product(name: "DequeModule", package: "swift-collections")
let heapModule: Target.Dependency = .product(name: "HeapModule", package: "swift-collections")
let argumentParser: Target.Dependency = .product(name: "ArgumentParser", package: "swift-argument-parser")
let unixSignals: Target.Dependency = .product(name: "UnixSignals", package: "swift-service-lifecycle")
let logging: Target.Dependency = .product(name: "Logging", package: "swift-log")
let serviceLifecycle: Target.Dependency = .product(name: "ServiceLifecycle", package: "swift-service-lifecycle")
let httpClient: Target.Dependency = .product(name: "AsyncHTTPClient", package: "async-http-client")

let package = Package(
    name: "dunlin",
    // iOS is for the products Client and Protocol only.
    platforms: [.macOS(.v15), .iOS(.v18)],
    products: [
        .library(name: "Dunlin", targets: ["Dunlin"]),
        .library(name: "Client", targets: ["DunlinClient"]),
        .library(name: "DunlinConsole", targets: ["DunlinConsole"]),
        .library(name: "LocalBroker", targets: ["LocalBroker", "Protocol"]),
        .library(name: "Protocol", targets: ["Protocol"]),
        .executable(name: "node", targets: ["node"]),
    ],
    dependencies: [
        .package(url: "https://github.com/apple/swift-nio", from: "2.101.2"),
        .package(url: "https://github.com/apple/swift-nio-ssl", from: "2.37.6"),
        .package(url: "https://github.com/apple/swift-crypto", from: "4.5.2"),
        .package(url: "https://github.com/apple/swift-certificates", from: "1.19.0"),
        .package(url: "https://github.com/apple/swift-asn1", from: "1.7.0"),
        .package(url: "https://github.com/vapor/jwt-kit", from: "5.7.1"),
        .package(url: "https://github.com/apple/swift-collections", from: "1.6.0"),
        .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
        .package(url: "https://github.com/apple/swift-argument-parser", from: "1.8.2"),
        .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
        .package(url: "https://github.com/swift-server/async-http-client", from: "1.37.0"),
    ],
    targets: [
        .target(
            name: "Support",
            dependencies: [nioCore, nioSSL, crypto, cryptoExtras],
            path: "Sources/Support/Base",
            swiftSettings: settings
        ),
        .target(name: "Protocol", dependencies: [nioCore], swiftSettings: settings),
        .systemLibrary(
            name: "CDunlinSQLite",
            path: "Sources/Storage/CDunlinSQLite",
            providers: [.apt(["libsqlite3-dev"])]
        ),
        .target(
            name: "DunlinFiles",
            dependencies: ["Support", logging],
            path: "Sources/Support/Files",
            swiftSettings: settings
        ),
        .target(
            name: "DunlinStorage",
            dependencies: ["DunlinFiles", "Support", "CDunlinSQLite"],
            path: "Sources/Storage/Engine",
            swiftSettings: settings
        ),
        .target(
            name: "DunlinAuth",
            dependencies: [
                "DunlinFiles", "Protocol", "Support", nioSSL, x509, swiftASN1, crypto, cryptoExtras, jwtKit, logging,
            ],
            path: "Sources/Auth",
            swiftSettings: settings
        ),
        // The values that LocalBroker and DunlinClusterCore have in common, so that both can be compiled at the same time.
        .target(
            name: "DunlinClusterTypes",
            dependencies: [nioCore],
            path: "Sources/Cluster/Types",
            swiftSettings: settings
        ),
        .target(
            name: "LocalBroker",
            dependencies: [
                "DunlinAuth", "DunlinClusterTypes", "DunlinStorage", "DunlinFiles", "Protocol", "Support", nioCore,
                nioPosix, nioTLS, nioSSL,
                nioHTTP1, crypto, dequeModule, heapModule, logging, serviceLifecycle,
            ],
            swiftSettings: settings
        ),
        .target(
            name: "DunlinClient",
            dependencies: [
                "DunlinFiles", "Protocol", "Support", nioCore, nioPosix, nioTLS, nioSSL, nioHTTP1, nioWebSocket, crypto,
                dequeModule, logging, serviceLifecycle,
            ],
            path: "Sources/Client",
            swiftSettings: settings
        ),
        .target(
            name: "Gossip",
            dependencies: ["Support", nioCore, nioPosix, crypto, logging],
            swiftSettings: settings
        ),
        .systemLibrary(
            name: "CZstd",
            path: "Sources/Support/CZstd",
            pkgConfig: "libzstd",
            providers: [.apt(["libzstd-dev"]), .brew(["zstd"])]
        ),
        // Separate from Support, so that the products LocalBroker and Client do not need zstd.
        .target(
            name: "DunlinCompression",
            dependencies: ["CZstd", nioCore],
            path: "Sources/Support/Compression",
            swiftSettings: settings
        ),
        .target(
            name: "DunlinClusterCore",
            dependencies: ["DunlinClusterTypes", "DunlinStorage", "Protocol", "Support", nioCore, dequeModule],
            path: "Sources/Cluster/Core",
            swiftSettings: settings
        ),
        .target(
            name: "Cluster",
            dependencies: [
                "DunlinClusterCore", "LocalBroker", "Protocol", "Gossip", "Support", "CZstd", "DunlinCompression",
                nioCore, nioPosix, nioSSL, dequeModule, logging,
            ],
            path: "Sources/Cluster/Runtime",
            swiftSettings: settings
        ),
        .target(
            name: "DunlinBridgeCore",
            dependencies: ["DunlinClient", "Protocol", "Support", nioCore, dequeModule],
            path: "Sources/Bridge/Core",
            swiftSettings: settings
        ),
        .target(
            name: "DunlinBridge",
            dependencies: [
                "DunlinBridgeCore", "DunlinClient", "DunlinCompression", "DunlinFiles", "LocalBroker", "Protocol",
                "Support", nioCore, nioPosix, nioSSL, logging,
            ],
            path: "Sources/Bridge/Runtime",
            swiftSettings: settings
        ),
        // Control requests to a running node, and their responses.
        .target(
            name: "DunlinControl",
            dependencies: [
                "Protocol", "LocalBroker", "Cluster", "Gossip", "Support", nioCore, nioPosix, nioSSL, logging,
            ],
            path: "Sources/Management/Control",
            swiftSettings: settings
        ),
        // A complete node, for embedding in applications. The `node` target adds the command line.
        .target(
            name: "Dunlin",
            dependencies: [
                "DunlinBridge", "DunlinBridgeCore", "DunlinControl", "LocalBroker", "Protocol", "Cluster", "Gossip",
                "Support", nioCore, nioPosix, logging, serviceLifecycle,
            ],
            swiftSettings: settings
        ),
        // Embeds the web console's assets and the OpenAPI document.
        .target(
            name: "CDunlinConsoleAssets",
            path: "Sources/Management/CDunlinConsoleAssets",
            exclude: ["web", "openapi.json"]
        ),
        // Embeds the sample keepalived.conf.
        .target(name: "CDunlinGateway", path: "Sources/node/CDunlinGateway"),
        // The HTTP server for the web console, the API, health checks and metrics.
        .target(
            name: "DunlinConsole",
            dependencies: [
                "Dunlin", "DunlinControl", "CDunlinConsoleAssets", "Protocol", "LocalBroker", "Cluster", "Gossip",
                "Support", nioCore, nioPosix, nioHTTP1, nioSSL, crypto, logging, serviceLifecycle,
            ],
            path: "Sources/Management/Console",
            swiftSettings: settings
        ),
        .systemLibrary(
            name: "CDunlinYAML",
            path: "Sources/node/CDunlinYAML",
            pkgConfig: "yaml-0.1",
            providers: [.apt(["libyaml-dev"]), .brew(["libyaml"])]
        ),
        .target(
            name: "DunlinClientCommands",
            dependencies: [
                "DunlinClient", "DunlinFiles", "Protocol", "Support", nioCore, nioPosix, argumentParser, logging,
                unixSignals,
            ],
            path: "Sources/node/ClientCommands",
            swiftSettings: settings
        ),
        // Authentication services and JWT keys over HTTP. Only `node` links it, so applications need not build the client.
        .target(
            name: "DunlinHTTPAccess",
            dependencies: [
                "DunlinAuth", "DunlinClient", "DunlinFiles", "LocalBroker", "Support", nioCore, nioPosix, nioHTTP1,
                nioSSL, httpClient, logging,
            ],
            path: "Sources/node/HTTPAccess",
            swiftSettings: settings
        ),
        // Separate from `node`, so that it is compiled at the same time as DunlinConsole.
        .target(
            name: "DunlinAdminCommands",
            dependencies: [
                "Dunlin", "DunlinClientCommands", "DunlinControl", "Gossip", "Protocol", "Support", nioCore,
                argumentParser,
            ],
            path: "Sources/node/AdminCommands",
            swiftSettings: settings
        ),
        .executableTarget(
            name: "node",
            dependencies: [
                "Dunlin", "DunlinClientCommands", "DunlinConsole", "DunlinControl", "Cluster", "Gossip", "Support",
                nioCore, nioPosix, argumentParser, logging, serviceLifecycle, unixSignals, "CDunlinYAML",
                "DunlinAdminCommands", "DunlinBridge", "DunlinHTTPAccess", "Protocol", "CDunlinGateway", x509,
                swiftASN1, crypto, cryptoExtras, "DunlinClient",
            ],
            path: "Sources/node/Main",
            // This module handles settings and no messages. It is compiled last and alone, and the optimizer would take
            // four times as long, much of it for copying the large option structures.
            swiftSettings: settings + [.unsafeFlags(["-Onone"], .when(configuration: .release))]
        ),
        .testTarget(name: "SupportTests", dependencies: ["Support", nioCore, nioSSL], swiftSettings: testSettings),
        .target(name: "CTestSetup", path: "Tests/CTestSetup"),
        // Utilities shared by the tests of several modules.
        .target(
            name: "TestSupport",
            dependencies: ["CTestSetup", "Protocol", nioCore, nioPosix, nioSSL, x509, swiftASN1, crypto, logging],
            path: "Tests/TestSupport",
            swiftSettings: testSettings
        ),
        .testTarget(
            name: "ProtocolTests",
            dependencies: ["TestSupport", "Protocol", nioCore],
            swiftSettings: testSettings
        ),
        .testTarget(
            name: "ClientTests",
            dependencies: [
                "TestSupport", "DunlinClient", "LocalBroker", "Protocol", nioCore, nioPosix, nioEmbedded, logging,
            ],
            exclude: ["Released"],
            swiftSettings: testSettings
        ),
        .testTarget(
            name: "LocalBrokerTests",
            dependencies: [
                "TestSupport", "LocalBroker", "Protocol", "Support", nioCore, nioPosix, nioEmbedded, nioSSL, nioHTTP1,
                nioWebSocket, x509, crypto, jwtKit, logging, serviceLifecycle,
            ],
            swiftSettings: testSettings
        ),
        .testTarget(
            name: "GossipTests",
            dependencies: ["TestSupport", "Gossip", nioCore, nioPosix, logging],
            resources: [.copy("Fixtures/golden.json")],
            swiftSettings: testSettings
        ),
        .testTarget(
            name: "ClusterTests",
            dependencies: [
                "TestSupport", "Cluster", "LocalBroker", "Protocol", "Gossip", nioCore, nioPosix, nioEmbedded, nioSSL,
                logging,
            ],
            swiftSettings: testSettings
        ),
        // Optimized, as these run for longer than the optimizer needs.
        .testTarget(
            name: "SimulatedClusterTests",
            dependencies: ["TestSupport", "Cluster", "LocalBroker", "Protocol", nioCore, logging],
            swiftSettings: settings
        ),
        .testTarget(
            name: "BridgeTests",
            dependencies: [
                "TestSupport", "DunlinBridge", "DunlinBridgeCore", "DunlinClient", "DunlinCompression", "LocalBroker",
                "Protocol", nioCore, nioPosix, nioEmbedded, logging,
            ],
            swiftSettings: testSettings
        ),
        .testTarget(
            name: "HTTPAccessTests",
            dependencies: [
                "TestSupport", "DunlinHTTPAccess", "LocalBroker", "Protocol", nioCore, nioPosix, nioHTTP1, logging,
            ],
            swiftSettings: testSettings
        ),
        .testTarget(
            name: "DunlinTests",
            dependencies: [
                "TestSupport", "Dunlin", "DunlinConsole", "DunlinControl", "Protocol", "LocalBroker", "Cluster",
                "Gossip", "Support", nioCore, nioPosix, nioEmbedded, nioHTTP1, logging, serviceLifecycle,
            ],
            swiftSettings: testSettings
        ),
        .testTarget(
            name: "NodeTests",
            dependencies: [
                "TestSupport", "node", "Dunlin", "DunlinConsole", "DunlinControl", "Protocol", "LocalBroker", "Cluster",
                "DunlinClient", "DunlinClientCommands", "Gossip", "Support", nioCore, nioPosix, nioEmbedded,
                argumentParser, "DunlinAdminCommands", "DunlinHTTPAccess",
            ],
            swiftSettings: testSettings
        ),
    ]
)

/// The Swift targets of this package that a target names as dependencies.
@MainActor func swiftDependencies(of target: Target) -> [Target] {
    target.dependencies.compactMap { dependency in
        guard case .byNameItem(let name, _) = dependency else { return nil }
        return package.targets.first { $0.name == name && $0.swiftSettings != nil }
    }
}

// SwiftPM recompiles a module only if a direct dependency changes, but compiled code also relies on the memory layout of
// types from indirect ones. They are made direct here, because an incremental build could otherwise crash at run time.
for target in package.targets {
    var pending: [Target] = swiftDependencies(of: target)
    var known = Set(pending.map(\.name))
    while let next: Target = pending.popLast() {
        for indirect in swiftDependencies(of: next) where known.insert(indirect.name).inserted {
            target.dependencies.append(.byName(name: indirect.name))
            pending.append(indirect)
        }
    }
}
