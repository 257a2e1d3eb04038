# shellcheck shell=bash disable=SC2034
# Functions shared by the scripts in the folder above. Sourced, not run. Changes to the repository's root.

cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1

say() { printf '\n==> %s\n' "$*"; }

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# as_root COMMAND...: runs the command as root, with sudo if necessary.
as_root() {
    if [ "$(id -u)" -eq 0 ]; then
        "$@"
    elif command -v sudo >/dev/null; then
        sudo "$@"
    else
        fail "this needs root and there is no sudo; run as root: $*"
    fi
}

# is_older A B: version A comes before version B.
is_older() { [ "$1" != "$2" ] && [ "$(printf '%s\n%s\n' "$1" "$2" | sort -V | head -n 1)" = "$1" ]; }

# Checks for the Swift version on the first line of Package.swift, so that the version is stated only once.
require_swift() {
    local needed found
    needed=$(sed -n '1s/^.*swift-tools-version: *//p' Package.swift)
    command -v swift >/dev/null ||
        fail "no 'swift' in PATH. Install Swift $needed or later (https://www.swift.org/install/linux/) and try again."
    found=$(swift --version 2>/dev/null | sed -n 's/^.*Swift version \([0-9][0-9.]*\).*$/\1/p' | head -n 1) || true
    [ -n "$found" ] || fail "'$(command -v swift) --version' does not print a Swift version."
    if is_older "$found" "$needed"; then
        fail "Swift $found ($(command -v swift)) is too old: Dunlin needs $needed or later."
    fi
}

is_installed() { dpkg-query -W -f '${Status}' "$1" 2>/dev/null | grep -q 'ok installed'; }

# apt_get ARGUMENT...: runs apt-get, and waits up to ten minutes for another package manager, such as the automatic
# upgrades of a host that has just started. The option DPkg::Lock::Timeout would not cover the package lists.
apt_get() {
    local attempt errors
    for attempt in $(seq 300); do
        errors=$(as_root env LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get -qq "$@" 2>&1 >/dev/null) && return
        [[ $errors == *"Could not get lock"* ]] || break
        [ "$attempt" != 1 ] || say "Waiting for another package manager"
        sleep 2
    done
    fail "apt-get $1 failed: $errors"
}

# require_packages PACKAGE...: installs the missing packages, and changes nothing if all are installed.
require_packages() {
    local missing=() package
    command -v dpkg-query >/dev/null ||
        fail "this is no Debian or Ubuntu. Install these packages or their likes by hand and build with 'swift build': $*"
    for package in "$@"; do
        is_installed "$package" || missing+=("$package")
    done
    [ ${#missing[@]} -eq 0 ] && return
    say "Installing ${missing[*]}"
    apt_get update
    apt_get install -y --no-install-recommends "${missing[@]}"
    # These servers are installed only for tests to run. Their packages start services that would occupy the tests'
    # ports.
    for package in "${missing[@]}"; do
        case $package in
        haproxy | mosquitto | serf | prometheus | nginx)
            if [ -d /run/systemd/system ]; then
                as_root systemctl disable --quiet --now "$package"
            elif [ -x "/etc/init.d/$package" ]; then
                as_root "/etc/init.d/$package" stop >/dev/null 2>&1 || true
            fi
            ;;
        esac
    done
}

# `apt-cache show` would also succeed for a name that other packages merely mention.
has_version() { apt-cache madison "$1" | grep ' Packages$' >/dev/null; }

# offered PACKAGE: succeeds if this release of the distribution has the package.
offered() { has_version "$1" || { apt_get update && has_version "$1"; }; }

# The Python tools and libraries of tests and checks, in .build/venv.
python_environment() {
    local requirements=Tests/EndToEndTests/requirements.txt
    if ! cmp -s "$requirements" .build/venv/requirements.txt; then
        rm -rf .build/venv
        python3 -m venv .build/venv
        .build/venv/bin/pip install --quiet --disable-pip-version-check -r "$requirements"
        cp "$requirements" .build/venv/requirements.txt
    fi
}

# Installs Home Assistant in .build/home-assistant. It needs a newer Python than most distributions have.
home_assistant_environment() {
    local requirements=Tests/EndToEndTests/real_clients/drivers/home-assistant.txt folder=$PWD/.build/home-assistant
    ! cmp -s "$requirements" "$folder/requirements.txt" || return 0
    rm -rf "$folder"
    if python3 -c 'import sys; sys.exit(sys.version_info < (3, 14, 2))'; then
        require_packages python3-dev
        python3 -m venv "$folder"
    elif command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$folder" --channel conda-forge python=3.14 pip
    else
        say "Home Assistant needs Python 3.14.2 or later, or micromamba to install it; its tests are skipped"
        return
    fi
    say "Installing Home Assistant"
    "$folder/bin/python" -m pip install --quiet --disable-pip-version-check --root-user-action ignore -r "$requirements"
    cp "$requirements" "$folder/requirements.txt"
}

# Build dependencies other than Swift. pkg-config tells the package manager where libzstd and libyaml are.
build_packages=(libzstd-dev libsqlite3-dev libyaml-dev zlib1g-dev pkg-config)

# precompile_headers DIRECTORY LEVEL: sets `header_options`, which shorten a build of C++ at an optimization level such
# as -O2. They are empty if the compiler cannot precompile the header.
precompile_headers() {
    # SwiftPM compiles C++ with the clang of its toolchain, and a precompiled header fits only the compiler that wrote it.
    local clang=${CC:-$(dirname "$(readlink -f "$(command -v swift)")")/clang}
    local cxx=("$clang" "$2" -fblocks -fPIC -std=c++17) precompiled=$PWD/$1/standard-library.pch
    header_options=()
    mkdir -p "$1"
    if "${cxx[@]}" -include-pch "$precompiled" -fsyntax-only -x c++ /dev/null 2>/dev/null ||
        "${cxx[@]}" -fpch-instantiate-templates -x c++-header scripts/lib/standard-library.hpp -o "$precompiled" 2>/dev/null; then
        header_options=(-Xcxx -include-pch -Xcxx "$precompiled")
    fi
}

# Swift 6.4 defaults to another build system, which names its products differently and fails to link Foundation
# statically. Debug information would take a quarter of the time.
common_options=(--build-system native --configuration release -debug-info-format none)

# The verifiers check the compiler, not the program.
no_verifiers=(-Xswiftc -Xfrontend -Xswiftc -disable-llvm-verify -Xswiftc -Xfrontend -Xswiftc -sil-verify-none
    -Xswiftc -Xfrontend -Xswiftc -disable-ast-verifier)

# A table of all symbols would take 4 MB.
production_options=("${common_options[@]}" --product node --static-swift-stdlib -Xlinker --no-export-dynamic)

# build_program OPTION...: builds .build/release/node for production.
build_program() {
    precompile_headers .build -O2
    swift build "${production_options[@]}" "${header_options[@]}" "$@"
}

# require_static_runtime BINARY: fails unless the binary runs on a host without Swift.
require_static_runtime() {
    local libraries
    libraries=$(readelf --dynamic "$1") || fail "$1 is not a Linux executable"
    [[ $libraries != *libswiftCore* ]] || fail "$1 needs the Swift runtime libraries; build it with scripts/run --version"
}

# use_unoptimized_build DIRECTORY: sets `build_options` for a quick, incremental build with assertions, whose products
# are in DIRECTORY/release.
#
# This is a debug build in everything but name. SwiftPM's debug configuration defines DEBUG, with which
# swift-argument-parser validates all option declarations on every run, and each `dunlin` command takes seconds.
use_unoptimized_build() {
    local flag
    precompile_headers "$1" -O0
    build_options=("${common_options[@]}" -Xswiftc -enable-testing --scratch-path "$1" -Xcc -O0 "${header_options[@]}")
    for flag in -Onone -no-whole-module-optimization -incremental -enable-batch-mode -num-threads 0; do
        build_options+=(-Xswiftc "$flag")
    done
    build_options+=("${no_verifiers[@]}")
}

# use_optimized_build: sets `build_options` for the build of `scripts/test --full`, whose products are in
# .build/full/release. It is optimized, but has assertions and shows internal declarations to tests.
#
# The last release and the examples are built in the same directory, to reuse what is compiled there. A cached build plan
# could therefore be that of another package.
use_optimized_build() {
    precompile_headers .build/full -O2
    build_options=("${common_options[@]}" "${no_verifiers[@]}" -Xswiftc -enable-testing --scratch-path "$PWD/.build/full"
        --disable-build-manifest-caching -Xswiftc -assert-config -Xswiftc Debug "${header_options[@]}")
}
