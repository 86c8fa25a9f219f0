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
      programs:
        description: The result of an earlier job that has the shipped programs, in the folders amd64 and arm64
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
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/go/go.mod
          cache: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: |
          micromamba create --yes --quiet --prefix /opt/python --channel conda-forge "python=$(cat .python-version)"
          echo /opt/python/bin >>"$GITHUB_PATH"
      - uses: actions/download-artifact@v8
        if: inputs.programs != ''
        with:
          name: ${{ inputs.programs }}
          path: target/shipped
      # An artifact does not keep the modes of its files.
      - if: inputs.programs != ''
        run: |
          chmod +x target/shipped/*/rusd*
          echo "PROGRAMS_AMD64=$PWD/target/shipped/amd64" >>"$GITHUB_ENV"
          echo "PROGRAMS_ARM64=$PWD/target/shipped/arm64" >>"$GITHUB_ENV"
      - run: ${{ inputs.command }}
      - uses: actions/upload-artifact@v7
        if: inputs.result != ''
        with:
          name: ${{ inputs.result }}${{ inputs.suffix }}
          path: target/${{ inputs.result }}
          if-no-files-found: error
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: failed-${{ github.run_attempt }}-${{ inputs.logs }}${{ inputs.suffix }}
          path: |
            target/${{ inputs.logs }}
            target/faults
