# All steps of scripts/ci-full.sh. One runner does not have the disk for them. The first job builds the shipped programs,
# and the others test that build.
name: Full

on:
  workflow_call:

permissions:
  contents: read

jobs:
  build:
    uses: ./.github/workflows/script.yml
    with:
      command: >-
        bash .ci/run tools && scripts/release.sh tools && mkdir -p target/shipped &&
        cp -R "$(scripts/dist.sh amd64)" "$(scripts/dist.sh arm64)" target/shipped
      minutes: 180
      logs: ci
      result: shipped

  steps:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        steps:
          - dist arm64 packaging
          - upgrade go floods helm apiserver sweep soak
          - test explore simulation
          - features install
          - kubernetes moved
    uses: ./.github/workflows/script.yml
    with:
      command: scripts/ci-full.sh ${{ matrix.steps }}
      minutes: 360
      logs: ci-full
      programs: shipped
      suffix: -${{ strategy.job-index }}
