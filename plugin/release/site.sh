#!/bin/sh
# `make site`: builds the documentation as a site with search, in build/site. MDBOOK names the generator, mdBook.
. "$(dirname "$0")/../lib.sh"

cd "$top"
mdbook=${MDBOOK:-mdbook}
have "$mdbook" || die 'mdbook is missing' 'install the version that .github/workflows/site.yml names'
book=$build/site-source
rm -rf "$book" "$build/site"
mkdir -p "$book/src"
cp -R docs CHANGELOG.md LICENSE "$book/src"
rm -r "$book/src/docs/decisions"
# The links of the section for developers lead into the source code.
sed '/^## Develop$/,/^License:/{/^License:/!d}' README.md >"$book/src/README.md"
# The index of the documentation is the table of contents.
{
    printf '[openebs for Docker](README.md)\n[All pages](docs/README.md)\n'
    sed -e 1d -e 's/^## /# /' -e 's/](/](docs\//' docs/README.md
    printf -- '- [Changelog](CHANGELOG.md)\n'
} >"$book/src/SUMMARY.md"
# mdBook names the page of a README.md index.html, but does not change the links to it.
find "$book/src" -name '*.md' ! -name SUMMARY.md -exec sed -i 's/README\.md\([)#]\)/index.md\1/g' {} +
cat >"$book/book.toml" <<'TOML'
[book]
title = "openebs for Docker"

[build]
create-missing = false

[output.html]
no-section-label = true
smart-punctuation = false
TOML
"$mdbook" build "$book" --dest-dir "$build/site"
say "site: build/site/index.html is ready"
