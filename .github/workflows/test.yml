name: Test

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        # The oldest supported version, the one that builds releases, and the newest.
        swift: ["6.2", "6.3", "6.4"]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: swift:${{ matrix.swift }}-bookworm
      # The tests create network and mount namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: logs-swift-${{ matrix.swift }}
          path: .build/logs
          include-hidden-files: true

  # The scripts select the native build system, but applications get the default of their toolchain.
  swiftbuild:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container: swift:6.4-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: bash -c '. scripts/lib/common.sh && require_packages "${build_packages[@]}"'
      - run: swift run --build-system swiftbuild node --version
      - run: swift build --build-system swiftbuild --package-path Examples

  apple:
    runs-on: macos-26
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: brew install libyaml pkgconf zstd
      - run: swift build
      - run: xcodebuild build -scheme Client -destination generic/platform=iOS
