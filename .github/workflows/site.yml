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
      - uses: actions/checkout@v5
      - run: cargo install mdbook --version 0.5.2 --locked
      - run: make site
      - uses: actions/upload-pages-artifact@v4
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
      - uses: actions/deploy-pages@v4
