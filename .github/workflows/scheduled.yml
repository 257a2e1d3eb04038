# The checks that take too long for each change. Each run uses fresh seeds, which its log names.
name: Scheduled tests

on:
  schedule:
    - cron: "17 2 * * 1,4"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: full, arguments: --full}
          - {name: seeds, arguments: --full unit ClusterSimulationTests/promises, runs: "200"}
          - {name: address, arguments: --sanitize address}
          - {name: thread, arguments: --sanitize thread}
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: swift:6.3-bookworm
      # The tests create network and mount namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The upgrade tests build the last release.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Select seeds that no earlier run has used
        if: matrix.runs
        run: |
          echo "DUNLIN_SIMULATION_RUNS=${{ matrix.runs }}" >>"$GITHUB_ENV"
          echo "DUNLIN_SIMULATION_FIRST=$((GITHUB_RUN_NUMBER * 1000))" | tee -a "$GITHUB_ENV"
      - run: scripts/test ${{ matrix.arguments }}
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: logs-${{ matrix.name }}
          path: .build/logs
          include-hidden-files: true
