# Publishes a release for each tag such as v0.6.0. `deploy/release` runs the same scripts on one machine.
#
# All programs contain the checksums of those for hosts, so these are built first. That order, and the packages with their
# systemd units, are the reasons against a generator such as `dist`.
name: release
on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

env:
  RELEASE_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}

jobs:
  check:
    uses: ./.github/workflows/check.yml

  hosts:
    strategy:
      matrix:
        include:
          - {platform: linux-amd64, runner: ubuntu-24.04}
          - {platform: linux-arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    env:
      PLATFORM: ${{ matrix.platform }}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0}
      - run: deploy/releasing/check-tag "$GITHUB_REF_NAME"
      - run: deploy/build "target/hosts/$PLATFORM" "$PLATFORM"
      - uses: actions/upload-artifact@v4
        with: {name: "hosts-${{ matrix.platform }}", path: target/hosts}

  platforms:
    needs: hosts
    strategy:
      matrix:
        include:
          - {platform: linux-amd64, runner: ubuntu-24.04}
          - {platform: linux-arm64, runner: ubuntu-24.04-arm}
          - {platform: macos-amd64, runner: macos-15-intel}
          - {platform: macos-arm64, runner: macos-15}
    runs-on: ${{ matrix.runner }}
    env:
      PLATFORM: ${{ matrix.platform }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v4
        with: {pattern: hosts-*, merge-multiple: true, path: target/hosts}
      - run: deploy/releasing/platform "$PLATFORM" target/hosts target/published
      - uses: actions/upload-artifact@v4
        with: {name: "files-${{ matrix.platform }}", path: target/published}

  publish:
    needs: [check, platforms]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v4
        with: {pattern: files-*, merge-multiple: true, path: target/published}
      - run: deploy/releasing/index target/published
      # A release candidate must not become `releases/latest`.
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes "--prerelease=$PRERELEASE" target/published/*
        env:
          PRERELEASE: ${{ contains(github.ref_name, '-') }}

  # Homebrew installs formulae only from taps. The variable names a repository such as OWNER/homebrew-tap.
  tap:
    needs: publish
    if: vars.HOMEBREW_TAP != '' && !contains(github.ref_name, '-')
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          repository: ${{ vars.HOMEBREW_TAP }}
          token: ${{ secrets.HOMEBREW_TAP_TOKEN }}
      - run: curl -fsSL --retry 5 --create-dirs -o Formula/wharf.rb "$RELEASE_URL/wharf.rb"
      - run: |
          git config user.name 'github-actions[bot]'
          git config user.email '41898282+github-actions[bot]@users.noreply.github.com'
          git add Formula/wharf.rb
          git diff --cached --quiet || git commit -m "wharf $GITHUB_REF_NAME"
          git push
