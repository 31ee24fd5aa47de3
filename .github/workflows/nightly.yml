name: nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        # The whole tier could exceed the six hours after which GitHub ends a job, if its cores are slow.
        part: [tests/e2e/clouds tests/e2e/ssh, tests/e2e --ignore=tests/e2e/clouds --ignore=tests/e2e/ssh, --ignore=tests/e2e]
    uses: ./.github/workflows/linux.yml
    with:
      arguments: nightly ${{ matrix.part }}
      minutes: 300
