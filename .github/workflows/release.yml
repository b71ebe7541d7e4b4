# Runs for each tag such as v0.1.0, and stops unless its commit is on main. It runs the tests, and builds and tries the release on a
# runner of each architecture. Only if all succeed, it publishes the plugin and the images, signs them and the files
# (docs/install.md), and last publishes the files.
name: release
on:
  push:
    tags: ['v*']
permissions:
  contents: read
defaults:
  run: { shell: bash }
env:
  REPOSITORY: ${{ github.repository }}
jobs:
  on-main:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with: { fetch-depth: 0 }
      # With --first-parent, a commit in the middle of a merged branch does not count: main has never been in that state.
      - name: Check that the commit is on main
        run: |
          commit=$(git rev-parse "$GITHUB_SHA^{commit}")
          if ! git rev-list --first-parent refs/remotes/origin/main | grep -xF "$commit"; then
            echo "::error::$GITHUB_REF_NAME is not a commit of main: delete the tag, and tag a commit of main"
            exit 1
          fi
  test:
    needs: on-main
    uses: ./.github/workflows/check.yml
  # The only place that names the registry. It is a job because expressions cannot convert a name to lower case.
  registry:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      name: ${{ steps.name.outputs.REGISTRY }}
    steps:
      - id: name
        run: echo "REGISTRY=ghcr.io/${REPOSITORY,,}" >>"$GITHUB_OUTPUT"
  build:
    needs: [on-main, registry]
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      REGISTRY: ${{ needs.registry.outputs.name }}
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: 24 }
      - name: Check the tag against package.json and CHANGELOG.md
        run: plugin/release/notes.sh "$GITHUB_REF_NAME"
      - name: Build the release
        run: sudo --preserve-env=PATH,REGISTRY,REPOSITORY make release
      - name: Install the plugin from the archive and use a volume
        run: |
          tar -C "$RUNNER_TEMP" -xzf build/openebs-*.tar.gz
          cp build/openebs-ceph-*.image "$RUNNER_TEMP"
          cd "$RUNNER_TEMP"/openebs-*/
          sudo ./install.sh
          docker volume create -d openebs -o size=1G first
          docker run --rm -v first:/data busybox sh -c 'echo hello >/data/x && cat /data/x'
          docker volume rm first
          sudo ./uninstall.sh --purge
      # An artifact keeps neither owners nor modes.
      - run: sudo tar -C build -czf build/plugin.tar.gz plugin
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: ${{ matrix.arch }}
          if-no-files-found: error
          retention-days: 7
          path: |
            build/openebs-*-linux-*
            build/ceph
            build/plugin.tar.gz
            build/registrator.tar.gz
  push:
    needs: [registry, build, test]
    strategy:
      matrix:
        include:
          - { arch: amd64, machine: x86_64 }
          - { arch: arm64, machine: aarch64 }
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    # Only this job may sign. It runs no npm package.
    permissions:
      attestations: write
      contents: read
      id-token: write
      packages: write
    env:
      REGISTRY: ${{ needs.registry.outputs.name }}
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0 # v5.0.0
        with: { name: '${{ matrix.arch }}', path: built }
      - name: Check the files
        run: cd built && sha256sum --check ./*.sha256
      - name: Publish the plugin and the images
        id: pushed
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          echo "$GH_TOKEN" | sudo docker login "${REGISTRY%%/*}" -u "$GITHUB_ACTOR" --password-stdin
          version=${GITHUB_REF_NAME#v}
          tag=$version-${{ matrix.machine }}
          registrator=registrator:$version-${{ matrix.arch }}
          sudo tar -C built -xzf built/plugin.tar.gz
          sudo env ARCH=${{ matrix.arch }} PLUGIN_FOLDER="$PWD/built/plugin" CEPH_FOLDER="$PWD/built/ceph" \
            plugin/release/push.sh "$REGISTRY/plugin:$tag"
          sudo docker load -i built/registrator.tar.gz
          sudo docker tag openebs/registrator "$REGISTRY/$registrator"
          sudo docker push "$REGISTRY/$registrator"
          # Asks the registry, because `docker plugin push` does not print the whole digest.
          for name in "plugin:$tag" "plugin-ceph:$tag" "$registrator"; do
            digest=sha256:$(sudo skopeo inspect --raw "docker://$REGISTRY/$name" | sha256sum | cut -c1-64)
            echo "${name%:*}=$digest" >>"$GITHUB_OUTPUT"
            echo "$REGISTRY/${name%:*}@$digest" >>"built/openebs-$version-linux-${{ matrix.arch }}.digests"
          done
          echo "suffix=$version-linux-${{ matrix.arch }}" >>"$GITHUB_OUTPUT"
      - name: Sign the files
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with: { subject-path: 'built/openebs-*' }
      - name: Sign the plugin
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ env.REGISTRY }}/plugin
          subject-digest: ${{ steps.pushed.outputs.plugin }}
      - name: Sign the list of the packages in the plugin
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ env.REGISTRY }}/plugin
          subject-digest: ${{ steps.pushed.outputs.plugin }}
          sbom-path: built/openebs-plugin-${{ steps.pushed.outputs.suffix }}.cdx.json
      - name: Sign the Ceph client
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ env.REGISTRY }}/plugin-ceph
          subject-digest: ${{ steps.pushed.outputs.plugin-ceph }}
      - name: Sign the list of the packages in the Ceph client
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ env.REGISTRY }}/plugin-ceph
          subject-digest: ${{ steps.pushed.outputs.plugin-ceph }}
          sbom-path: built/openebs-ceph-${{ steps.pushed.outputs.suffix }}.cdx.json
      - name: Sign the registrator's image
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ env.REGISTRY }}/registrator
          subject-digest: ${{ steps.pushed.outputs.registrator }}
      - name: Sign the list of the packages in the registrator's image
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ env.REGISTRY }}/registrator
          subject-digest: ${{ steps.pushed.outputs.registrator }}
          sbom-path: built/openebs-registrator-${{ steps.pushed.outputs.suffix }}.cdx.json
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: signed-${{ matrix.arch }}
          if-no-files-found: error
          retention-days: 7
          path: built/openebs-*
  publish:
    needs: [registry, push]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      attestations: read
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      REGISTRY: ${{ needs.registry.outputs.name }}
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0 # v5.0.0
        with: { pattern: 'signed-*', merge-multiple: true, path: signed }
      - name: Verify the files as docs/install.md says
        run: |
          for file in signed/*; do
            gh attestation verify "$file" --repo "$REPOSITORY" --source-ref "$GITHUB_REF" \
              --signer-workflow "$REPOSITORY/.github/workflows/release.yml"
          done
      - name: Publish the files
        run: |
          plugin/release/notes.sh "$GITHUB_REF_NAME" >notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.md signed/*
