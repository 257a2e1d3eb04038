# shellcheck shell=bash disable=SC2154
# Builds and runs arm64 programs on an x86-64 host. Sourced after common.sh, not run.
#
# swift.org has no cross-compiler for glibc, so the compiler and the arm64 runtime come from Debian unstable. The compiler
# runs in a root file system of its own. Programs are linked against the libraries of Debian 13.

arm64_release=trixie
arm64_cache=${XDG_CACHE_HOME:-$HOME/.cache}/dunlin/arm64-$arm64_release
arm64_compiler=$arm64_cache/compiler
arm64_sysroot=$arm64_compiler/sysroot

# bootstrap RELEASE DIRECTORY OPTION...: makes a Debian root file system from the host's mirror, if it has one.
bootstrap() {
    local mirror=${DEBIAN_MIRROR:-} settings
    require_packages mmdebstrap debian-archive-keyring
    # shellcheck disable=SC2016 # apt fills that in.
    [ -n "$mirror" ] || mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    # The mirror may need the host's proxy or other download settings.
    mapfile -t settings < <(apt-config dump --no-empty Acquire |
        sed -E '/::(IndexTargets|Changelogs|CompressionTypes|Languages)/d; s/^/--aptopt=/')
    as_root mmdebstrap --quiet --keyring /usr/share/keyrings/debian-archive-keyring.gpg "${settings[@]}" "${@:3}" \
        "$1" "$2" ${mirror:+"$mirror"}
}

# download DIRECTORY PACKAGE...: prints an option for `bootstrap` that saves packages without their dependencies.
download() {
    echo "--extract-hook=cd '$1' && APT_CONFIG=\$MMDEBSTRAP_APT_CONFIG apt-get -qq -o APT::Sandbox::User=root download ${*:2}"
}

arm64_install() {
    local package resources
    [ "$(dpkg --print-architecture)" = amd64 ] || fail "building for arm64 needs an x86-64 or arm64 host"
    require_packages qemu-user-static binutils-aarch64-linux-gnu git
    [ ! -e "$arm64_cache/complete" ] || return 0
    say "Installing the arm64 cross-compiler in $arm64_cache"
    as_root rm -rf --one-file-system "$arm64_cache"
    mkdir -p "$arm64_cache"/{runtime,libraries}
    bootstrap sid "$arm64_compiler" --variant=extract --architectures=amd64,arm64 \
        --include=base-files,bash,ca-certificates,coreutils,dash,git,libc6-dev,pkgconf,swiftlang,swiftlang-dev \
        "$(download "$arm64_cache/runtime" swiftlang:arm64 libswiftlang:arm64)"
    bootstrap $arm64_release "$arm64_sysroot" --variant=extract --architectures=arm64 \
        --include=base-files,libc6-dev,libsqlite3-dev,libstdc++-14-dev,libyaml-dev,libzstd-dev,zlib1g-dev \
        "$(download "$arm64_cache/libraries" libc6 libgcc-s1 libstdc++6 zlib1g)"
    for package in "$arm64_cache"/runtime/*.deb; do as_root dpkg-deb --extract "$package" "$arm64_sysroot"; done
    # The compiler looks for the runtime where swift.org installs it.
    for resources in swift swift_static; do
        as_root ln -sfn ../libexec/swift/lib/$resources "$arm64_sysroot/usr/lib/$resources"
    done
    as_root mkdir -p "$arm64_compiler/work"
    rm -r "$arm64_cache/runtime"
    touch "$arm64_cache/complete"
}

# arm64_swift ARGUMENT...: runs the cross-compiler's `swift` as this user, with the repository at /work.
arm64_swift() {
    # shellcheck disable=SC2016 # For the inner shell.
    as_root unshare --mount sh -ec '
        for directory in dev proc; do mount --rbind /$directory "$0/$directory"; done
        mount -t tmpfs tmpfs "$0/tmp"
        mount --bind . "$0/work"
        exec chroot --userspec="$1" "$0" env -i -C /work HOME=/tmp PATH=/usr/libexec/swift/bin:/usr/bin \
            sh -c "shift; exec swift \"\$@\"" sh "$@"' "$arm64_compiler" "$(id -u):$(id -g)" "$@"
}

# arm64_build OPTION...: builds .build/arm64/release/node for production.
arm64_build() {
    # The host's Swift fetches the dependencies, because it has the user's network and git settings.
    swift package --scratch-path .build/arm64 resolve
    cat >.build/arm64/destination.json <<END
{
  "version": 1,
  "target": "aarch64-unknown-linux-gnu",
  "sdk": "/sysroot",
  "toolchain-bin-dir": "/usr/libexec/swift/bin",
  "extra-cc-flags": ["-fPIC"],
  "extra-cpp-flags": [],
  "extra-swiftc-flags": ["-use-ld=lld", "-sdk", "/sysroot", "-resource-dir", "/sysroot/usr/lib/swift_static"]
}
END
    arm64_swift build --destination .build/arm64/destination.json --scratch-path .build/arm64 \
        --disable-automatic-resolution "${production_options[@]}" "${no_verifiers[@]}" "$@"
}

# arm64_wrapper PROGRAM FILE: writes an executable that runs the program under qemu, and passes on its own name.
arm64_wrapper() {
    # shellcheck disable=SC2016 # For the wrapper.
    printf '#!/bin/bash\nexec qemu-aarch64-static -L %q -0 "$0" %q "$@"\n' "$arm64_sysroot" "$(realpath "$1")" >"$2"
    chmod +x "$2"
}

# Lets the kernel start arm64 programs by itself. On a host with systemd, installing qemu has done that.
arm64_register() {
    local formats=/proc/sys/fs/binfmt_misc
    require_packages qemu-user-static
    [ -e $formats/register ] || as_root mount -t binfmt_misc binfmt_misc $formats
    [ -e $formats/qemu-aarch64 ] || as_root tee $formats/register </usr/lib/binfmt.d/qemu-aarch64.conf >/dev/null
}
