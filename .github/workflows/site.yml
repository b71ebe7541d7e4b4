# Publishes the documentation on GitHub Pages after each change of it. In the settings of the repository, the source of Pages
# must be "GitHub Actions".
name: site
on:
  push:
    branches: [main]
    paths: ['docs/**', README.md, CHANGELOG.md, plugin/release/site.sh, .github/workflows/site.yml]
  workflow_dispatch:
permissions:
  contents: read
concurrency: site
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - run: cargo install mdbook --version 0.5.2 --locked
      - run: make site
      - uses: actions/upload-pages-artifact@7b1f4a764d45c48632c6b24a0339c27f5614fb0b # v4.0.0
        with: { path: build/site }
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      pages: write
      id-token: write
    environment: github-pages
    steps:
      - uses: actions/deploy-pages@d6db90164ac5ed86f2b6aed7e0febac5b3c0c03e # v4.0.5
