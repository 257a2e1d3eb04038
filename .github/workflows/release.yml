# Tests and builds the Debian packages and the container image, and publishes them if the run is for a version tag.
# CONTRIBUTING.md lists the repository variables and the secret that publishing needs.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  settings:
    runs-on: ubuntu-24.04
    steps:
      - name: Check the registry settings before the long builds
        if: github.ref_type == 'tag' && (vars.REGISTRY == '' || vars.IMAGE_NAME == '')
        run: |
          echo "::error::Set the repository variables REGISTRY and IMAGE_NAME; see CONTRIBUTING.md."
          exit 1

  package:
    needs: settings
    strategy:
      fail-fast: false
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    container:
      image: swift:6.3-bookworm
      # The tests create network and mount namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: scripts/test
      - run: scripts/examples
      - run: scripts/package
      - run: scripts/test-package .build/package/*.deb
      - run: scripts/dependencies .build/release/node >.build/package/dependencies-${{ matrix.architecture }}.txt
      - uses: actions/upload-artifact@v4
        with:
          name: package-${{ matrix.architecture }}
          path: |
            .build/package/*.deb
            .build/package/*.tar.gz
            .build/package/dependencies-*.txt
          include-hidden-files: true
          if-no-files-found: error

  image:
    needs: settings
    strategy:
      fail-fast: false
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: docker build -f deploy/Dockerfile -t dunlin:${{ matrix.architecture }} .
      - name: Check that the tag matches the version
        if: github.ref_type == 'tag'
        run: |
          version=$(docker run --rm dunlin:${{ matrix.architecture }} --version)
          if [ "v$version" != "$GITHUB_REF_NAME" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but BrokerVersion.current is $version."
            exit 1
          fi
      - run: scripts/test-containers --image dunlin:${{ matrix.architecture }}
      - run: docker save --output image-${{ matrix.architecture }}.tar dunlin:${{ matrix.architecture }}
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.architecture }}
          path: image-*.tar
          if-no-files-found: error

  publish:
    if: github.ref_type == 'tag'
    needs: [package, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          merge-multiple: true
      - name: Publish the image
        env:
          REGISTRY: ${{ vars.REGISTRY }}
          IMAGE_NAME: ${{ vars.IMAGE_NAME }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER || github.actor }}
          # The workflow's token is never sent to a registry that has its own user.
          REGISTRY_PASSWORD: ${{ vars.REGISTRY_USER == '' && github.token || secrets.REGISTRY_PASSWORD }}
        run: |
          docker login --username "$REGISTRY_USER" --password-stdin "$REGISTRY" <<<"$REGISTRY_PASSWORD"
          image=$REGISTRY/$IMAGE_NAME:${GITHUB_REF_NAME#v}
          for architecture in amd64 arm64; do
            docker load --input "image-$architecture.tar"
            docker tag "dunlin:$architecture" "$image-$architecture"
            docker push "$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
      - name: Publish the packages
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          sha256sum -- *.deb *.tar.gz dependencies-*.txt >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes \
            ./*.deb ./*.tar.gz dependencies-*.txt SHA256SUMS
