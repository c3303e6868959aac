site_name: effect-journal
site_description: An event-sourced journal for Python services, with effects that survive crashes
docs_dir: docs
strict: true
exclude_docs: |
  /*.py
  __pycache__/
theme:
  name: material
  # Do not load external fonts.
  font: false
  # Follow the system's theme, as the SVG diagrams do.
  palette:
    # Without this entry, a browser would keep the theme of its first visit.
    - media: "(prefers-color-scheme)"
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
  features:
    - content.code.copy
    - navigation.footer
    - navigation.tabs
    - toc.follow
extra_css:
  - boxes.css
hooks:
  - docs/boxes.py
validation:
  links:
    absolute_links: warn
    anchors: warn
    not_found: warn
    unrecognized_links: warn
  nav:
    omitted_files: warn
    not_found: warn
plugins:
  - search
  - mkdocstrings:
      default_handler: python
      handlers:
        python:
          paths: [.]
          options:
            preload_modules: [recovery]
            docstring_style: google
            docstring_options:
              # Allow custom docstring sections such as "Source:".
              warn_unknown_params: false
            heading_level: 3
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_root_heading: true
            show_root_toc_entry: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true
markdown_extensions:
  - admonition
  - attr_list
  - tables
  - toc:
      permalink: true
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
nav:
  - Overview:
      - index.md
      - guarantees.md
      - comparison.md
      - glossary.md
  - Building a service:
      - Tutorial: event-journal/index.md
      - event-journal/service.md
      - event-journal/example.md
      - event-journal/commands.md
      - event-journal/effects.md
      - event-journal/consumers.md
      - event-journal/state.md
      - event-journal/read.md
      - event-journal/compact.md
      - event-journal/erase.md
      - event-journal/import.md
  - Writing jobs:
      - Tutorial: jobs/index.md
      - jobs/effects.md
      - jobs/waits.md
      - jobs/progress.md
      - jobs/schedules.md
      - jobs/test.md
      - Optional topics:
          - jobs/replay.md
          - jobs/asyncio.md
          - jobs/types.md
          - jobs/recipes.md
  - Integrations:
      - integrations/web.md
      - integrations/django.md
      - integrations/helpers.md
      - integrations/agents.md
      - integrations/langgraph.md
      - integrations/engines.md
      - examples/index.md
  - Running in production:
      - production/deploy.md
      - production/change.md
      - production/postgres.md
      - production/security.md
      - production/observe.md
      - production/incidents.md
      - production/retention.md
      - production/back-up.md
      - production/performance.md
      - production/platforms.md
      - production/upgrade.md
  - Reference:
      - reference/index.md
      - reference/open.md
      - reference/operations.md
      - reference/effects.md
      - reference/recovery.md
      - reference/asyncio.md
      - reference/app.md
      - reference/admin.md
      - reference/changes.md
      - reference/restores.md
      - reference/values.md
      - reference/errors.md
      - reference/logs.md
      - reference/metrics.md
      - reference/integrations.md
      - reference/testing.md
      - reference/cli.md
      - reference/sql.md
  - Internals:
      - internals/index.md
      - internals/tour.md
      - internals/format.md
      - internals/states.md
      - internals/replay.md
      - internals/crashes.md
      - internals/claims.md
