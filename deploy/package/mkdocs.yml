# `make site`. website.py adds the pages and the navigation.
site_name: Lakeport
strict: true
use_directory_urls: false
# Pages link to files such as .ci/run.
exclude_docs: "!.*"
validation:
  anchors: warn
  absolute_links: warn
  unrecognized_links: warn
theme:
  name: material
  # The site loads nothing from other hosts.
  font: false
  features: [content.code.copy, navigation.footer, search.highlight]
markdown_extensions:
  - pymdownx.superfences
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
