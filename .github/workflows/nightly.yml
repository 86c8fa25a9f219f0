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
      command: scripts/ci-full.sh
      minutes: 360
      logs: ci-full

  explorer:
    uses: ./.github/workflows/script.yml
    with:
      command: scripts/ci-full.sh tools go-tools && scripts/faults.sh 10800
      minutes: 300
      logs: faults
