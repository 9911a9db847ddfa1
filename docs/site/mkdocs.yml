# The settings of `scripts/site`.
site_name: Swarm
site_description: A container orchestrator for containerd, with the commands and compose files of Docker's swarm mode
site_url: !ENV [SITE_URL, null]
repo_url: !ENV [REPOSITORY_URL, null]
edit_uri: ""
docs_dir: !ENV SITE_SOURCE
hooks: [hooks.py]
not_in_nav: |
  /cni/
  /integration/
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  # The fonts of the reader's system, instead of a request to Google.
  font: false
  icon: {logo: material/hexagon-multiple}
  features:
    - content.code.copy
    - navigation.footer
    - navigation.indexes
    - navigation.prune
    - navigation.tabs
    - search.highlight
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: black, accent: blue}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: black, accent: blue}
extra: {generator: false}
extra_css: [docs/site/wide.css]
exclude_docs: |
  /docs/site/*
  !/docs/site/*.css

# These make Python-Markdown read the pages as GitHub does.
markdown_extensions:
  - mdx_breakless_lists
  - mdx_truly_sane_lists
  - pymdownx.escapeall
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - {name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format ""}
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
