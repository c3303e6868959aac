site_name: effect-journal
site_description: An event-sourced journal for Python services, with effects that survive crashes
# The links in llms.txt start with this address. It's that of `mkdocs serve`, until the site has a public one.
site_url: http://127.0.0.1:8000/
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
  - looks.css
hooks:
  - docs/looks.py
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
            docstring_section_style: list
            heading_level: 2
            # ruff formats the signatures.
            line_length: 80
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_root_heading: true
            show_root_toc_entry: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true
  - llmstxt:
      full_output: llms-full.txt
      sections:
        # A page keeps its first place if a later pattern matches it too.
        Guides:
          - index.md: The problem that the library solves, and a quick start
          - guides/service.md: Run a saga, with a complete service to copy
          - start/tutorial.md
          - start/*.md
          - guides/*.md
          - examples/*.md
          - integrations/*.md
        Production:
          - operate/*.md
        Reference:
          - api/*.md
          - reference/*.md
markdown_extensions:
  - admonition
  - attr_list
  - tables
  - toc:
      permalink: true
  - pymdownx.highlight:
      # looks.css indents the rest of a wrapped line.
      line_spans: __line
      # llms-full.txt takes each listing's language from this class.
      pygments_lang_class: true
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
# The internals are for contributors. The README and CONTRIBUTING.md link to the tour.
not_in_nav: |
  /internals/
nav:
  - Getting started:
      - Overview: index.md  # looks.py makes this page from the README.
      - start/tutorial.md
      - start/scripts.md
      - start/concepts.md
      - start/comparison.md
      - guides/service.md
      - examples/index.md
  - Guides:
      - guides/commands.md
      - guides/effects.md
      - guides/failures.md
      - guides/consumers.md
      - guides/operate-sagas.md
      - guides/processes.md
      - guides/sync.md
      - guides/timers.md
      - guides/read-models.md
      - guides/testing.md
      - guides/schema-evolution.md
      - guides/import.md
  - Integrations:
      - integrations/web.md
      - integrations/django.md
      - integrations/agents.md
      - integrations/providers.md
      - integrations/webhooks.md
      - integrations/broker.md
      - integrations/engines.md
  - Production:
      - operate/checklist.md
      - operate/deploy.md
      - operate/postgres.md
      - operate/shard.md
      - operate/security.md
      - operate/logs.md
      - operate/monitor.md
      - operate/troubleshooting.md
      - operate/back-up.md
      - operate/restore.md
      - operate/retention.md
      - operate/personal-data.md
  - Reference:
      - Python API:
          - Overview: api/index.md
          - api/journal.md
          - api/events.md
          - api/effects.md
          - api/recovery.md
          - api/sagas.md
          - api/rows.md
          - api/timers.md
          - api/maintenance.md
          - api/async-journal.md
          - api/exceptions.md
          - api/operations.md
          - api/testing.md
          - api/integrations.md
      - reference/cli.md
      - reference/errors.md
      - reference/observability.md
      - reference/guarantees.md
      - reference/compatibility.md
      - reference/limits.md
      - reference/glossary.md
      - reference/benchmarks.md
