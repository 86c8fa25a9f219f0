# All steps of scripts/ci-full.sh. One runner has neither the time nor the disk for them. Steps that need the same builds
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
          - tools build test faults
          - go-tools release go helm
          - explore upgrade simulation store-soak
          - dist request-cost soak packaging
          - kubernetes-build kubernetes
          - arm64
          - install analysis musl
          - sweep-store-1
          - sweep-store-2
          - sweep-redb-1
          - sweep-redb-2
          - sweep-sled-1
          - sweep-sled-2
    uses: ./.github/workflows/script.yml
    with:
      command: bash .ci/run tools && scripts/ci-full.sh ${{ matrix.steps }}
      minutes: 360
      logs: ci-full
      result: ci-full
      suffix: -${{ strategy.job-index }}
