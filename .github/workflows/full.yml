# All steps of scripts/ci-full.sh. One runner does not have the disk for them. Steps that need the same builds
# share a job.
name: Full

on:
  workflow_call:

permissions:
  contents: read

jobs:
  steps:
    strategy:
      fail-fast: false
      matrix:
        steps:
          - dist arm64 packaging
          - upgrade go floods helm apiserver sweep soak
          - test explore simulation
          - analysis install
          - kubernetes
    uses: ./.github/workflows/script.yml
    with:
      command: scripts/ci-full.sh ${{ matrix.steps }}
      minutes: 360
      logs: ci-full
      suffix: -${{ strategy.job-index }}
