site_name: effect-journal
site_description: Durable jobs for Python services that act on other systems
docs_dir: docs
strict: true
exclude_docs: |
  /*.py
  __pycache__/
theme:
  name: material
  # Do not load external fonts.
  font: false
  features:
    - content.code.copy
    - navigation.sections
    - navigation.indexes
    - toc.follow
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
  - Overview: index.md
  - Tutorial:
      - tutorial/index.md
      - examples/shop/index.md
  - How-to:
      - how-to/index.md
      - how-to/failures.md
      - how-to/waits.md
      - how-to/ordering.md
      - how-to/reconcile.md
      - how-to/keys.md
      - how-to/recover.md
      - how-to/uncertain.md
      - how-to/state.md
      - how-to/types.md
      - how-to/test.md
      - how-to/web.md
      - how-to/asyncio.md
      - how-to/payments.md
      - how-to/email.md
      - how-to/queues.md
      - how-to/engines.md
      - how-to/django.md
      - how-to/django-tasks.md
      - how-to/agents.md
      - how-to/langgraph.md
      - how-to/outbox.md
      - how-to/move.md
      - how-to/deploy.md
      - how-to/postgres.md
      - how-to/split.md
      - how-to/operate.md
      - how-to/ui.md
      - how-to/observe.md
      - how-to/back-up.md
      - how-to/compact.md
      - how-to/storage-errors.md
      - how-to/upgrade.md
  - Reference:
      - reference/index.md
      - reference/app.md
      - reference/admin.md
      - reference/open.md
      - reference/operations.md
      - reference/effects.md
      - reference/recovery.md
      - reference/asyncio.md
      - reference/values.md
      - reference/errors.md
      - reference/logs.md
      - reference/metrics.md
      - reference/integrations.md
      - reference/testing.md
      - reference/cli.md
      - reference/sql.md
  - Explanation:
      - explanation/index.md
      - explanation/crash-gap.md
      - explanation/guarantees.md
      - explanation/claims.md
      - explanation/concurrency.md
      - explanation/platforms.md
      - explanation/postgres.md
      - explanation/comparison.md
      - explanation/performance.md
  - Internals:
      - internals/index.md
      - internals/tour.md
      - internals/format.md
      - internals/states.md
      - internals/crashes.md
      - internals/glossary.md
