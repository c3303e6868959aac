# Install with `pre-commit install`.
# The hooks use the tools of the active virtual environment, so their versions are those of the `dev` group.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: ruff check --force-exclude --fix
        language: system
        types: [python]
      - id: ruff-format
        name: ruff format
        entry: ruff format --force-exclude
        language: system
        types_or: [python, markdown]
      - id: lint-imports
        name: import layers
        entry: lint-imports
        language: system
        files: ^(journal|recovery)/.*\.py$
        pass_filenames: false
