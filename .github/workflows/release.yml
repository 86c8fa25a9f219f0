name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  # The committed record must be complete. Training makes each build differ, so this build is tested again.
  build:
    uses: ./.github/workflows/script.yml
    with:
      command: >-
        scripts/ci-full.sh record && PGO=1 scripts/ci-full.sh dist packaging apiserver &&
        scripts/release.sh "$GITHUB_REF_NAME" && scripts/check-packaging.sh
      minutes: 360
      logs: ci-full
      result: artifacts

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: artifacts
      - run: >-
          gh release create "$GITHUB_REF_NAME" ./* --draft --verify-tag
          --notes "Before you upgrade, read $GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
