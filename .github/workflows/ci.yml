# Checks each change, runs the proof each night, and releases a tag after both. Builds and tests are scripts,
# which also run without GitHub. After a change, run `scripts/check --workflows`.
name: ci

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  # Warnings are errors, and each new Rust brings new warnings. This overrides rust-toolchain.toml. Raise it together with
  # the tag of the image `rust`, and `rust-version` in Cargo.toml.
  RUSTUP_TOOLCHAIN: 1.100.1
  # The checkout belongs to the runner's user, and the scripts run as root.
  GIT_CONFIG_COUNT: "1"
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The scripts need Debian 12 and root. The tests start containerd, whose overlays cannot lie on an overlay.
    container: &debian
      image: &rust rust:1.100.1-bookworm
      options: --privileged --init --cgroupns=host
      volumes: [/tmp, /var/tmp, /var/lib/swarm-dev, "/dev:/dev", "/lib/modules:/lib/modules:ro"]
    steps:
      - &checkout
        uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
        with: {persist-credentials: false}
      # The image lacks them, and rustup ignores the components of a rust-toolchain.toml that is overridden.
      - &components
        run: rustup component add clippy rustfmt
      # Traefik and other programs come from conda-forge.
      - &micromamba
        uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
        with: {init-shell: none, generate-run-shell: false}
      - run: .ci/run

  # One job for each part, because a job may take at most six hours. All test the package that a tag publishes.
  proof:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    container: *debian
    strategy:
      fail-fast: false
      matrix:
        part: [long, vm, judge]
    steps:
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
        # The suite last-release builds an earlier commit.
        with: {persist-credentials: false, fetch-depth: 0}
      - *components
      - *micromamba
      - &download
        uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with: {name: release, path: target/artifacts}
      - run: scripts/prove --release target/artifacts ${{ matrix.part }}
      - if: always()
        uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: proof-${{ matrix.part }}-${{ github.run_attempt }}
          path: |
            target/proof/summary.md
            target/proof/journal
            target/proof/logs

  advisories:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: *debian
    steps:
      - *checkout
      - *components
      - run: scripts/check --advisories

  build:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: *rust
    steps:
      - *checkout
      - run: scripts/release
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with: {name: release, path: target/artifacts, if-no-files-found: error}
      - run: scripts/demo --save-images target/images
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with: {name: images, path: target/images, if-no-files-found: error}
      - run: scripts/site
        env:
          REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
          SITE_URL: ${{ vars.SITE_URL }}
      - uses: actions/upload-pages-artifact@7b1f4a764d45c48632c6b24a0339c27f5614fb0b # v4.0.0
        with: {path: target/site}

  # The only tests on a real Ubuntu, on ARM hardware and against Docker Hub.
  ubuntu:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-26.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - *checkout
      - *download
      # A rented host has Ubuntu's containerd. For it, apt removes the runner's Docker.
      - run: sudo apt-get update && sudo apt-get install --yes containerd
      - run: sudo sh target/artifacts/install.sh --url "file://$PWD/target/artifacts"
      - run: sudo integration/suites/installed/test
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with: {name: images, path: target/images}
      # The images are for amd64.
      - if: runner.arch == 'X64'
        run: sudo SWARM_PROGRAM=/usr/bin/swarm scripts/demo --load-images target/images
      - if: failure()
        run: sudo journalctl --unit swarm --no-pager

  macos:
    needs: build
    runs-on: macos-15
    timeout-minutes: 15
    steps:
      - *checkout
      - *download
      - run: sh target/artifacts/install.sh --url "file://$PWD/target/artifacts"
      - run: swarm --version
      - run: swarm context ls
      - run: swarm stack config --compose-file docs/examples/shop/compose.yaml | grep shop/redis

  release:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: [check, build, proof, advisories, ubuntu, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    # Only this job gets the key, and it runs nothing that was built.
    environment: release
    steps:
      - *checkout
      - *download
      - run: |
          (umask 077 && echo "${KEY:?add the secret RELEASE_SIGNING_KEY; see docs/releasing.md}" >"$RUNNER_TEMP/key")
          scripts/sign "$RUNNER_TEMP/key"
        env:
          KEY: ${{ secrets.RELEASE_SIGNING_KEY }}
      - run: >-
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes
          --prerelease=${{ contains(github.ref_name, '-') }} target/artifacts/*
        env:
          GH_TOKEN: ${{ github.token }}

  docs:
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      id-token: write
      pages: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - id: deploy
        uses: actions/deploy-pages@d6db90164ac5ed86f2b6aed7e0febac5b3c0c03e # v4.0.5
