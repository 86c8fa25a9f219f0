name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    uses: ./.github/workflows/script.yml
    with:
      # The whole sweep has a job of its own, because of the time limit.
      command: RUSD_SWEEP_TRIALS=2 scripts/ci-full.sh
      minutes: 360
      logs: ci-full

  sweep:
    uses: ./.github/workflows/script.yml
    with:
      command: scripts/ci-full.sh tools sweep || { mv target/ci-full target/sweep; false; }
      minutes: 360
      logs: sweep

  explorer:
    uses: ./.github/workflows/script.yml
    with:
      command: scripts/ci-full.sh tools go-tools && scripts/faults.sh 10800
      minutes: 300
      logs: faults
