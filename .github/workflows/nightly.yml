name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    uses: ./.github/workflows/full.yml

  # A release has no programs for macOS, so it does not wait for this.
  macos:
    uses: ./.github/workflows/script.yml
    with:
      command: bash .ci/run tools && scripts/platforms.sh macos
      minutes: 120
      logs: ci

  explorer:
    uses: ./.github/workflows/script.yml
    with:
      command: bash .ci/run tools go-tools && scripts/faults.sh 10800
      minutes: 300
      logs: faults
