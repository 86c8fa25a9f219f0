# Runs one script as root on Debian, which is what the scripts expect.
name: Script

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      minutes:
        type: number
        required: true
      logs:
        description: The folder of target that is kept after a failure
        type: string
        required: true
      result:
        description: The folder of target that is kept after a success
        type: string
        default: ""
      suffix:
        description: Distinguishes the kept folders of the jobs of a matrix
        type: string
        default: ""

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    container:
      image: rust:1.100.1-bookworm
      # The tests create namespaces and mounts, and killed servers must be reaped.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/go/go.mod
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: |
          micromamba create --yes --quiet --prefix /opt/python --channel conda-forge "python=$(cat .python-version)"
          echo /opt/python/bin >>"$GITHUB_PATH"
      - run: ${{ inputs.command }}
      - uses: actions/upload-artifact@v4
        if: inputs.result != ''
        with:
          name: ${{ inputs.result }}${{ inputs.suffix }}
          path: target/${{ inputs.result }}
          if-no-files-found: error
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: failed-${{ github.run_attempt }}-${{ inputs.logs }}${{ inputs.suffix }}
          path: |
            target/${{ inputs.logs }}
            target/faults
