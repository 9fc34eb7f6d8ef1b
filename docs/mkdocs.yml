# Zensical's configuration. Run `make site`: make_site.py lays out the folders named here, and adds the navigation.
site_name: callboard
site_description: A durable job queue for Python
docs_dir: pages
site_dir: html
use_directory_urls: false
theme:
  name: material
  font: false  # the site loads nothing from other hosts
  features:
    - content.code.copy
    - navigation.footer
    - navigation.sections
    - toc.follow
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: lucide/sun, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: lucide/moon, name: Switch to light mode}
extra_css: [site.css]
markdown_extensions:
  - admonition
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}  # the same anchors as on GitHub
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [source]
          options:
            docstring_style: google
            docstring_section_style: list
            docstring_options: {returns_multiple_items: false, returns_named_value: false, warn_missing_types: false}
            filters: ["!^_"]
            line_length: 80
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_if_no_docstring: true
            show_object_full_path: true  # the search ranks by position in a heading, so guides come first
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true
