version: 2
updates:
  - package-ecosystem: npm
    directory: /
    schedule: { interval: weekly }
    # Registries remove most malicious versions within days.
    cooldown: { default-days: 7 }
    groups:
      # Both architectures must have the same Node.
      node:
        patterns: ['node-linux-*', '@types/node']
      production:
        dependency-type: production
        update-types: [minor, patch]
      development:
        dependency-type: development
        update-types: [minor, patch]
    # docs/decisions/packages.md explains these major versions.
    ignore:
      - { dependency-name: 'node-linux-*', update-types: ['version-update:semver-major'] }
      - { dependency-name: '@types/node', update-types: ['version-update:semver-major'] }
      - { dependency-name: commander, update-types: ['version-update:semver-major'] }
  # The workflows name each action by its commit. Dependabot updates the commit and the version in the comment.
  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    groups:
      actions:
        patterns: ['*']
