name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  full:
    uses: ./.github/workflows/full.yml

  build:
    needs: full
    uses: ./.github/workflows/script.yml
    with:
      command: bash .ci/run tools && PGO=1 scripts/release.sh "$GITHUB_REF_NAME" && scripts/check-packaging.sh
      minutes: 360
      record: true
      logs: ci
      result: artifacts

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: artifacts
      - run: >-
          gh release create "$GITHUB_REF_NAME" ./* --draft --verify-tag
          --notes "Before you upgrade, read $GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
