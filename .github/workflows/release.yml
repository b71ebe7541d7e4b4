# Runs for each tag such as v0.1.0. On a runner of each architecture, it builds the release archive and tests it. Then it
# publishes the archive, the plugin and the registrator's image.
name: release
on:
  push:
    tags: ['v*']
permissions:
  contents: write
  packages: write
jobs:
  release:
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      REGISTRY: ghcr.io/${{ github.repository }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with: { node-version: 24 }
      - name: Check that the tag matches the version in package.json
        run: test "v$(node -p 'require("./package.json").version')" = "$GITHUB_REF_NAME"
      - name: Build the release archive
        run: sudo --preserve-env=PATH make release
      - name: Install the plugin and use a volume
        run: |
          cd build/release/*/
          sudo ./install.sh
          docker volume create -d openebs -o size=1G first
          docker run --rm -v first:/data busybox sh -c 'echo hello >/data/x && cat /data/x'
          docker volume rm first
          sudo ./uninstall.sh --purge
      - name: Publish the archive
        env: { GH_TOKEN: '${{ github.token }}' }
        run: |
          gh release view "$GITHUB_REF_NAME" || gh release create "$GITHUB_REF_NAME" --notes-file CHANGELOG.md || true
          gh release upload --clobber "$GITHUB_REF_NAME" build/openebs-*.tar.gz build/openebs-*.sha256 build/openebs-ceph-*.image
      - name: Publish the plugin and the registrator's image
        run: |
          echo '${{ github.token }}' | docker login ghcr.io -u '${{ github.actor }}' --password-stdin
          registry=$(echo "$REGISTRY" | tr '[:upper:]' '[:lower:]')
          sudo --preserve-env=PATH,HOME make push PLUGIN="$registry/plugin:${GITHUB_REF_NAME#v}-${{ matrix.arch }}"
          docker load -i build/registrator.tar.gz
          docker tag openebs/registrator "$registry/registrator:${GITHUB_REF_NAME#v}-${{ matrix.arch }}"
          docker push "$registry/registrator:${GITHUB_REF_NAME#v}-${{ matrix.arch }}"
