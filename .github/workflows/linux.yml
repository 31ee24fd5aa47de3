# Runs .ci/run for the other workflows. The tests need Debian's packages, and hosts need a privileged container.
name: linux

on:
  workflow_call:
    inputs:
      arguments: {description: for .ci/run, type: string, default: ""}
      minutes: {description: the time limit, type: number, default: 120} # slow cores need an hour

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.minutes }}
    container:
      image: debian:12
      options: --init --privileged
      volumes: [/dev:/dev, /var/lib/bootstrap, /var/cache/bootstrap, /tmp]
    steps:
      - name: Install git, without which the checkout has no history
        run: |
          apt-get -qq update
          apt-get -qq -y --no-install-recommends install bzip2 ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests/compatibility runs earlier releases
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: echo "$ARGUMENTS" | xargs .ci/run
        env:
          ARGUMENTS: ${{ inputs.arguments }}
