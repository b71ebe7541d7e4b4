# Fails if a package in the newest release has a vulnerability for which a fix exists. CONTRIBUTING.md says what to do then.
name: fixes
on:
  schedule:
    - cron: '17 5 * * 1'
  workflow_dispatch:
permissions:
  contents: read
defaults:
  run: { shell: bash }
jobs:
  scan:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      - name: Install the scanner
        run: |
          micromamba create --yes --prefix "$RUNNER_TEMP/grype" --override-channels --channel conda-forge grype
          echo "$RUNNER_TEMP/grype/bin" >>"$GITHUB_PATH"
      - name: Scan the newest release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          tag=$(gh release list --exclude-drafts --exclude-pre-releases --json tagName,isLatest --jq '.[] | select(.isLatest).tagName')
          if [ -z "$tag" ]; then echo 'skipped: there is no release yet'; exit 0; fi
          gh release download "$tag" --pattern '*.cdx.json' --dir sboms
          echo "## Fixes that $tag lacks" >>"$GITHUB_STEP_SUMMARY"
          plugin/release/fixes.sh sboms/* | sed 's/^/- /' | tee -a "$GITHUB_STEP_SUMMARY"
